// Package process tests clusters of real processes: they start, are killed or suspended, and come
// and go, while others write. Package integration tests more scenarios, in fake time.
package process
