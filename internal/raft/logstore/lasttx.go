package logstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
)

// lastTxFile records the log's last transaction in a file of its own. It shows two kinds of damage:
//   - The log ends with an older transaction. The log is an old copy, or the disk lost writes.
//   - The log has another root page. The disk lost the write of this page, which holds raft's vote.
//     Page numbers are used again, so the page may have old contents that are valid.
//
// The file is written after each transaction and not synced: that takes a hundredth of the
// transaction's time. After a crash of the machine the file may name an older transaction, but
// never one that is not on disk.
//
// The file has two slots, which are written in turn. Each is in a sector of its own. If the machine
// crashes while one slot is written, the other one is valid.
type lastTxFile struct {
	file        *os.File
	incarnation uint64
}

// transaction identifies a transaction and its result.
type transaction struct {
	number uint64
	root   uint32 // the checksum of the root page
}

const (
	lastTxSuffix = ".lasttx"
	slotDistance = 512
	slotSize     = 24 // incarnation, number, root, checksum
)

// createLastTxFile creates the file and syncs it.
func createLastTxFile(path string, incarnation uint64, tx transaction) (*lastTxFile, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	l := &lastTxFile{f, incarnation}
	if err := errors.Join(l.write(transaction{number: tx.number - 1}), l.write(tx), f.Sync()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return l, nil
}

// openLastTxFile opens the file of an incarnation and returns the transaction in it.
func openLastTxFile(path string, incarnation uint64) (l *lastTxFile, tx transaction, err error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, tx, err
	}
	for slot := range int64(2) {
		var b [slotSize]byte
		if _, err := f.ReadAt(b[:], slot*slotDistance); err != nil ||
			crc32.Checksum(b[:20], castagnoli) != binary.BigEndian.Uint32(b[20:]) {
			continue
		}
		if found := binary.BigEndian.Uint64(b[:]); found != incarnation {
			return nil, tx, errors.Join(fmt.Errorf("%s belongs to incarnation %016x, not to %016x", path, found,
				incarnation), f.Close())
		}
		if number := binary.BigEndian.Uint64(b[8:]); number > tx.number {
			tx = transaction{number, binary.BigEndian.Uint32(b[16:])}
		}
	}
	if tx.number == 0 {
		return nil, tx, errors.Join(fmt.Errorf("%s: %w: no valid checksum", path, ErrDamaged), f.Close())
	}
	return &lastTxFile{f, incarnation}, tx, nil
}

// write records a transaction that is on disk.
func (l *lastTxFile) write(tx transaction) error {
	var b [slotSize]byte
	binary.BigEndian.PutUint64(b[:], l.incarnation)
	binary.BigEndian.PutUint64(b[8:], tx.number)
	binary.BigEndian.PutUint32(b[16:], tx.root)
	binary.BigEndian.PutUint32(b[20:], crc32.Checksum(b[:20], castagnoli))
	_, err := l.file.WriteAt(b[:], int64(tx.number%2)*slotDistance)
	return err
}

// close does nothing if the file was not opened.
func (l *lastTxFile) close() error {
	if l == nil {
		return nil
	}
	return errors.Join(l.file.Sync(), l.file.Close())
}
