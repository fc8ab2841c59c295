package kv

import "github.com/inelpandzic/imdgo/internal/raft/group"

// A Walk is an iteration over encoded entries. Pass it to [Typed.Range].
type Walk struct {
	op          string
	decodeCache *Shard // the shard that caches the decoded values; nil if the caller gets its own copies
	run         func(visit func(group.Entry) bool) error
}

// walk calls body after each entry that decode accepts. If body returns false, walk stops and returns nil.
// A panic in imdgo stops the node and is returned as an error; a panic in body propagates.
func (m *Map) walk(w Walk, decode func(group.Entry) bool, body func() bool) (err error) {
	// inBody tells whose panic it is: that of the caller's loop must not be recovered. It stays true if body ends the
	// walk, so that an early stop reports no error.
	inBody := false
	defer func() {
		if inBody {
			err = nil
		} else if m.Engine.failOnPanic(recover()) {
			err = m.Wrap(w.op, m.Engine.Err())
		}
	}()
	return m.Wrap(w.op, w.run(func(e group.Entry) bool {
		decoded := decode(e)
		if !decoded {
			return true
		}
		inBody = true
		inBody = !body()
		return !inBody
	}))
}

// Range calls yield for the entries of w that K and V can hold. It returns nil if yield returns
// false.
func (t *Typed[K, V]) Range(w Walk, yield func(K, V) bool) error {
	var key K
	var v V
	return t.m.walk(w, func(e group.Entry) bool {
		var err error
		key, err = t.keys.Decode(e.Key)
		if err != nil {
			return false // for example, K is int32, and the key needs 64 bits
		}
		v, err = t.decode(w.decodeCache, &e)
		if err != nil {
			t.m.Checker.warnUnreadable(err)
		}
		return err == nil
	}, func() bool { return yield(key, v) })
}
