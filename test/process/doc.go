// Package process tests clusters of real processes: they start, are killed or suspended, and come
// and go, while others write. Package scenarios tests more schedules, in fake time.
package process
