// Package footprint measures the memory and disk space that a test uses.
package footprint

import (
	"io/fs"
	"path/filepath"
	"runtime"
)

// Heap collects garbage, and returns the size of this process's live heap in bytes.
func Heap() int64 {
	var s runtime.MemStats
	runtime.GC()
	runtime.GC() // the second cycle empties each sync.Pool
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

// Dir returns the total size of the files under dir in bytes.
func Dir(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil // an error means that the file was just removed
		}
		if info, err := d.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}
