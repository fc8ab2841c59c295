package logstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"
)

// bbolt reuses the pages of deleted entries, but it never shrinks its file, and it extends the file
// whenever no run of free pages is long enough. The size of the entries therefore does not bound
// the size of the file. The owner of a Durable bounds it with MaxGrowth and Rewrite.

const (
	// MaxAppend is the largest number of entries per append that MaxGrowth accounts for.
	MaxAppend = 64
	// maxCopiedEntries is the number of already stored entries that bbolt may copy during an append and the
	// following deletion. A leaf page holds up to four entries however large they are, and bbolt rewrites
	// whole leaves.
	maxCopiedEntries = 7
	// extraPages is an upper estimate of the branch and root pages that a transaction writes.
	extraPages = 16
	// reservedPages is the number of pages that ReleaseFreePages leaves allocated at the start of each run
	// of consecutive free pages. bbolt reuses those pages first, so a vote can still be stored on a full
	// disk.
	reservedPages = 8
	// rewriteBatchBytes is the minimum number of bytes of entries that Rewrite copies per transaction.
	rewriteBatchBytes = 4 << 20
	// finalBatchEntries is the number of newest entries that Rewrite copies in one transaction, however large
	// they are. Each transaction writes the last leaf again, which would multiply the size of a short log.
	finalBatchEntries = 3
	// rewriteSuffix is appended to the log's path to name the temporary file that Rewrite writes.
	rewriteSuffix = ".tmp"
)

// pageCounts holds the page size in bytes, and the total and free number of pages after the last
// transaction.
type pageCounts struct{ pageSize, total, free int64 }

// countPages updates d.pages from the meta page of the last transaction.
func (d *Durable) countPages(m meta) {
	pages := pageCounts{pageSize: int64(m.PageSize), total: int64(m.Pages)}
	var list [headerSize + 8]byte
	// If the freelist is unreadable, all pages count as used. That is harmless: it only causes the next
	// snapshot to be taken earlier.
	if _, err := d.file.ReadAt(list[:], int64(m.Freelist)*pages.pageSize); err == nil {
		if pages.free = int64(decode[pageHeader](list[:]).Count); pages.free == freelistOverflow {
			pages.free = int64(binary.NativeEndian.Uint64(list[headerSize:]))
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pages = pages
}

// updateLargest recomputes largestSize after a deletion.
func (d *Durable) updateLargest() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.largestSize = 0
	start := d.base
	for _, end := range d.offsets {
		d.largestSize, start = max(d.largestSize, end-start), end
	}
}

// FileSize returns the size of the file in bytes, including its free pages.
func (d *Durable) FileSize() int64 {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.pages.total * d.pages.pageSize
}

// FileBytesAfter estimates the bytes of the file that the entries above index occupy. bbolt leaves
// pages half empty, so this can be three times [Durable.BytesAfter].
func (d *Durable) FileBytesAfter(index uint64) int64 {
	share := min(float64(d.BytesAfter(index))/float64(max(d.Bytes(), 1)), 1)
	d.mu.RLock()
	defer d.mu.RUnlock()
	return int64(share * float64((d.pages.total-d.pages.free)*d.pages.pageSize))
}

// MaxGrowth returns how much the file can grow when entries totaling the given size are appended. It
// assumes that no free page can be reused.
func (d *Durable) MaxGrowth(bytes int64) int64 {
	d.mu.RLock()
	defer d.mu.RUnlock()
	freelist := 8 * d.pages.total
	// Bound the unused space in the new leaf pages: two adjacent leaves hold at least half a page of data,
	// and each leaf holds at least two entries.
	padding := min(3*bytes, MaxAppend/2*d.pages.pageSize)
	return bytes + padding + maxCopiedEntries*max(d.largestSize, bytes) + extraPages*d.pages.pageSize + freelist
}

// AvailableSpace returns the free space on the file's disk in bytes, or false if that is unknown.
func (d *Durable) AvailableSpace() (int64, bool) { return availableSpace(d.path) }

// Rewrite shrinks the file by copying its contents into a new one. It does nothing unless a quarter of the
// file is free. It blocks writes, so the log should be short.
//
// When the copy is ready, Rewrite calls replace, passing it a function swap that moves the copy into place.
// replace must call swap at most once, and must sync the directory before it returns nil. After a crash, the
// log is valid whether the old or the new file is in place.
func (d *Durable) Rewrite(replace func(swap func() error) error) error {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	if d.failure != nil || d.pages.free < max(d.pages.total/4, extraPages) {
		return d.failure
	}
	tmpPath := d.path + rewriteSuffix
	err := catchPanic(func() error { return d.copyTo(tmpPath) })
	if err == nil {
		err = advanceTransactions(tmpPath, d.lastTxID)
	}
	swapped := false
	if err == nil {
		err = replace(func() error {
			swapped = true
			return d.swap(tmpPath)
		})
	}
	switch {
	case err == nil:
		return nil
	case swapped: // a restart may find either file, so later writes could be lost
		d.failure = fmt.Errorf("%s is unusable: failed to replace file: %w", d.path, err)
		d.onFailure(d.failure)
		return d.failure
	}
	return errors.Join(fmt.Errorf("rewriting %s: %w", d.path, err), os.RemoveAll(tmpPath))
}

// copyTo copies the log entries, the tail record and the stable store, including their checksums, into a
// new file.
func (d *Durable) copyTo(path string) (err error) {
	if err := os.RemoveAll(path); err != nil {
		return err
	}
	dst, err := openBolt(path, os.OpenFile)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dst.Close()) }()
	var batch []*raft.Log
	var bytes int64
	first, last, _, ok := d.bounds()
	for index := first; ; index++ {
		if !ok || index > last {
			index = tailIndex
		}
		log := new(raft.Log)
		if err := d.store.GetLog(index, log); err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		batch, bytes = append(batch, log), bytes+sizeOnDisk(log)
		if index != tailIndex && (bytes < rewriteBatchBytes || last-index < finalBatchEntries) {
			continue
		}
		if err := dst.StoreLogs(batch); err != nil {
			return err
		}
		if batch, bytes = nil, 0; index == tailIndex {
			break
		}
	}
	for _, key := range stableKeys {
		value, err := d.store.Get([]byte(key))
		if err == nil {
			err = dst.Set([]byte(key), value)
		}
		if err != nil {
			return fmt.Errorf("copying %s: %w", key, err)
		}
	}
	return nil
}

// advanceTransactions rewrites the meta pages of the closed file at path, so that its transaction IDs exceed
// oldTxID, the last ID in the file that it will replace. After a crash, checkLastTx then accepts either file.
// Once the new file has been written to, it rejects the old one.
func advanceTransactions(path string, oldTxID uint64) (err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	newest, err := newestMeta(f)
	if err != nil {
		return err
	}
	const txOffset, checksumOffset = metaSize - 16, metaSize - 8
	for page := range int64(2) {
		b, offset := make([]byte, metaSize), page*int64(newest.PageSize)+headerSize
		if _, err := f.ReadAt(b, offset); err != nil {
			return err
		}
		// Add an even number, because the parity of a transaction ID selects its meta page.
		binary.NativeEndian.PutUint64(b[txOffset:], binary.NativeEndian.Uint64(b[txOffset:])+oldTxID+oldTxID%2)
		binary.NativeEndian.PutUint64(b[checksumOffset:], metaChecksum(b))
		if _, err := f.WriteAt(b, offset); err != nil {
			return err
		}
	}
	return f.Sync()
}

// swap replaces the file with the one at next. It closes the database first, because Windows cannot rename
// open files.
func (d *Durable) swap(next string) error {
	d.readMu.Lock()
	defer d.readMu.Unlock()
	if err := catchPanic(d.store.Close); err != nil {
		return err
	}
	if err := os.Rename(next, d.path); err != nil {
		return err
	}
	closed := d.store
	if err := d.open(); err != nil {
		d.store = closed // readers get an error
		return err
	}
	// Do not update the lastTxFile yet. The rename is not durable, and a crash could bring back the old
	// file.
	_, err := d.loadMeta()
	return err
}

// ReleaseFreePages returns the disk space of free pages to the file system. Unlike Rewrite, it needs no
// extra space and leaves the file size unchanged. It does nothing if the system does not support hole
// punching.
func (d *Durable) ReleaseFreePages() error {
	d.writeMu.Lock()
	defer d.writeMu.Unlock()
	if d.failure != nil {
		return d.failure
	}
	d.readMu.Lock() // a reader may still use pages that the last transaction has freed
	defer d.readMu.Unlock()
	return d.releaseFreePages(reservedPages)
}

// releaseFreePages releases all but the first keep pages of each run of consecutive free pages. The caller
// must hold writeMu and readMu.
func (d *Durable) releaseFreePages(keep int) error {
	err := catchPanic(func() error {
		newest, err := newestMeta(d.file)
		if err != nil {
			return err
		}
		info, err := d.file.Stat()
		if err != nil {
			return err
		}
		check := integrityCheck{file: d.file, meta: newest, used: make([]bool, newest.Pages)}
		free, size := check.readFreelist(), int64(newest.PageSize)
		for page := newest.Pages; int64(page)*size < info.Size(); page++ {
			free = append(free, page) // pages beyond the last one in use were written by a failed transaction
		}
		for len(free) > 0 && err == nil {
			run := 1
			for run < len(free) && free[run] == free[0]+uint64(run) {
				run++
			}
			if run > keep {
				err = punchHole(d.file, (int64(free[0])+int64(keep))*size, int64(run-keep)*size)
			}
			free = free[run:]
		}
		return err
	})
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("releasing free pages of %s: %w", d.path, err)
	}
	return nil
}
