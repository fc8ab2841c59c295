package command

import (
	"encoding/binary"
	"iter"
	"math"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
)

const (
	// MaxSchemas is the maximum number of schema versions that a process registers for one map.
	MaxSchemas = 16
	// maxMemberLength is the maximum length of a node ID, in bytes.
	maxMemberLength = 512
)

// An OptionSet holds at most one value for each option of a map. The zero value is empty, and sets
// can be compared with ==.
type OptionSet [numFields]struct {
	Value uint64
	Valid bool
}

// With returns the set with the given options added or replaced.
func (s OptionSet) With(options ...Option) OptionSet {
	for _, o := range options {
		s[o.Field].Value = o.Value
		s[o.Field].Valid = true
	}
	return s
}

// IsEmpty reports whether the set holds no option.
func (s OptionSet) IsEmpty() bool { return s == OptionSet{} }

// List returns the options, ordered by field.
func (s OptionSet) List() (options []Option) {
	for f, o := range s {
		if o.Valid {
			options = append(options, Option{Field(f), o.Value})
		}
	}
	return options
}

// Append appends the encoding of the set.
func (s OptionSet) Append(dst []byte) []byte { return appendOptions(dst, s.List()) }

// ReadOptionSet decodes the result of [OptionSet.Append].
func ReadOptionSet(c *codec.Reader) (s OptionSet) {
	for n := c.Count("number of options", 2); n > 0; n-- {
		o := readOption(c)
		if c.Err != nil {
			break
		}
		s = s.With(o)
	}
	return s
}

// A Process identifies one run of a program as one cluster member. Neither field suffices alone: a member
// with a data directory keeps its node ID across restarts, and a process that rejoins the cluster gets a
// new node ID.
type Process struct {
	Member string // the member's node ID
	Origin uint64 // identifies the process; see Batch.Origin
}

// Append appends the encoding of the process.
func (p Process) Append(dst []byte) []byte {
	dst = codec.AppendBytes(dst, p.Member)
	return binary.BigEndian.AppendUint64(dst, p.Origin)
}

// ReadProcess decodes the result of [Process.Append]. The result does not alias the input.
func ReadProcess(c *codec.Reader) Process {
	member, origin := readProcess(c)
	return Process{string(member), origin}
}

func readProcess(c *codec.Reader) (member []byte, origin uint64) {
	return c.Bytes("member", maxMemberLength), c.Uint64("origin")
}

// A Declaration states that a process has a map open, with which options and schema versions.
type Declaration struct {
	Process
	Options OptionSet
	Schemas []uint32 // the schema versions with which the process has opened the map
}

// Append appends the encoding of the declaration.
func (d *Declaration) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(d.Options.Append(d.Process.Append(dst)), uint64(len(d.Schemas)))
	for _, version := range d.Schemas {
		dst = binary.AppendUvarint(dst, uint64(version))
	}
	return dst
}

// ReadDeclaration decodes the result of [Declaration.Append]. The result does not alias the input.
func ReadDeclaration(c *codec.Reader) Declaration {
	d := Declaration{Process: ReadProcess(c), Options: ReadOptionSet(c)}
	schemas, n := readSchemas(c)
	d.Schemas = append(d.Schemas, schemas[:n]...)
	return d
}

// skipDeclaration validates a declaration without allocating.
func skipDeclaration(c *codec.Reader) {
	readProcess(c)
	ReadOptionSet(c)
	readSchemas(c)
}

func readSchemas(c *codec.Reader) (schemas [MaxSchemas]uint32, n int) {
	n = c.Count("number of schema versions", 1)
	if n > MaxSchemas {
		c.Fail("number of schema versions")
		return schemas, 0
	}
	for i := range n {
		version := c.Uvarint("schema version")
		if version > math.MaxUint32 {
			c.Fail("schema version")
		}
		schemas[i] = uint32(version)
	}
	return schemas, n
}

// A Revision is a position in the log of a cluster's metadata group.
type Revision struct{ Cluster, Index uint64 }

// Append appends the encoding of the revision.
func (r Revision) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, r.Cluster)
	return binary.AppendUvarint(dst, r.Index)
}

// ReadRevision decodes the result of [Revision.Append].
func ReadRevision(c *codec.Reader) Revision { return Revision{c.Uint64("cluster"), c.Uvarint("index")} }

// AppendRegister appends a Register.
func AppendRegister(dst []byte, timeout uint64, m Target, d *Declaration) []byte {
	m.Declared = false
	dst = appendHeader(dst, Register, timeout, m)
	return d.Append(dst)
}

// AppendRetire appends a Retire of at most [MaxElements] processes.
func AppendRetire(dst []byte, timeout uint64, processes []Process) []byte {
	dst = appendHeader(dst, Retire, timeout, Target{})
	dst = binary.AppendUvarint(dst, uint64(len(processes)))
	for _, p := range processes {
		dst = p.Append(dst)
	}
	return dst
}

// AppendSetOptions appends a SetOptions.
func AppendSetOptions(dst []byte, timeout uint64, m Target, at Revision, options OptionSet) []byte {
	m.Declared = false
	dst = appendHeader(dst, SetOptions, timeout, m)
	dst = at.Append(dst)
	return options.Append(dst)
}

// Declaration returns the declaration of a Register.
func (op *Op) Declaration() Declaration { return ReadDeclaration(&codec.Reader{Rest: op.list}) }

// Processes returns the processes of a Retire.
func (op *Op) Processes() iter.Seq[Process] {
	list := op.list
	n := op.Count
	return func(yield func(Process) bool) {
		c := codec.Reader{Rest: list}
		for range n {
			if !yield(ReadProcess(&c)) {
				return
			}
		}
	}
}

// OptionSet returns the options and the revision of a SetOptions.
func (op *Op) OptionSet() (options OptionSet, at Revision) {
	c := codec.Reader{Rest: op.list}
	at = ReadRevision(&c)
	return ReadOptionSet(&c), at
}
