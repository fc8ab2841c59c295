package value

import "encoding/binary"

// replacement is the first byte of a value that has replaced one of another type. MessagePack never
// uses it. The time follows at which the replacing process began, and then the value.
const replacement = 0xc1

const replacementHead = 1 + 8

// Replace encodes a value that is to replace the value there, which is of another type. data is the
// encoded value, and began is the time at which this process began. It returns false if the value
// there must stay.
//
// Two releases with different types may run side by side. Each finds the values of the other one
// unreadable. If each replaced them, this would go on for ever. So only a process that began later
// may replace a replacement. The newer release wins, and the older one loads on every call.
func Replace(there, data []byte, began int64) ([]byte, bool) {
	if isReplacement(there) && int64(binary.BigEndian.Uint64(there[1:])) >= began {
		return nil, false
	}
	head := binary.BigEndian.AppendUint64([]byte{replacement}, uint64(began))
	return append(head, data...), true
}

func isReplacement(b []byte) bool { return len(b) > replacementHead && b[0] == replacement }

// withoutHead returns the value of a replacement, and any other value as it is.
func withoutHead(b []byte) []byte {
	if isReplacement(b) {
		return b[replacementHead:]
	}
	return b
}
