package store

// A Validation records what this node found when it last compared an entry with its data source, and could not replace
// the entry. It takes spare bits of the [Entry], because a full cache has no memory for node-local data. It is not
// replicated, and the state machine only clears it. The zero value means that there was no such comparison.
type Validation uint32

const (
	// Superseded means that the source had another value, or none.
	Superseded Validation = 1

	// revalidated is set if the source had the same value. The bits below it tell when.
	revalidated = 1 << 20
	// Otherwise, failed is set if the source returned an error, and lasting too if it has kept doing so. The bits below
	// them tell when.
	failed  = 1 << 19
	lasting = 1 << 18
)

// RevalidatedAt returns the Validation of an entry whose value the source had at the given second of a node-local
// clock.
func RevalidatedAt(second int64) Validation { return revalidated | Validation(second)%revalidated }

// Second returns the argument of [RevalidatedAt], or false if v is not its result. That number wraps around after 12
// days, so Second needs the latest argument of any such call.
func (v Validation) Second(latest int64) (second int64, ok bool) {
	return latest - (latest-int64(v))&(revalidated-1), v&revalidated != 0
}

// FailedAt returns the Validation of an entry whose reload failed at the given second of a node-local clock.
func FailedAt(second int64, isLasting bool) Validation {
	v := failed | Validation(second)%lasting
	if isLasting {
		v |= lasting
	}
	return v
}

// Failure returns the arguments of [FailedAt], or false if v is not its result. The second wraps around after three
// days, so Failure returns the last possible one up to latest.
func (v Validation) Failure(latest int64) (second int64, isLasting, ok bool) {
	return latest - (latest-int64(v))&(lasting-1), v&lasting != 0, v.isFailure()
}

func (v Validation) isFailure() bool { return v&(revalidated|failed) == failed }

// Validation returns the validation of the entry's current value.
func (e *Entry) Validation() Validation { return validationOf(e.localBits.Load()) }

func validationOf(localBits uint32) Validation {
	return Validation(localBits & validationBits >> validationShift)
}

// SetValidation sets the validation of the value with the given version, unless that value has been replaced. Readers
// may call it. A failure never replaces [Superseded].
func (e *Entry) SetValidation(version uint64, v Validation) {
	for isSet := false; !isSet; {
		if !e.hasVersion(version) {
			return
		}
		old := e.localBits.Load()
		if v.isFailure() && validationOf(old) == Superseded {
			return
		}
		isSet = e.localBits.CompareAndSwap(old, old&^validationBits|uint32(v)<<validationShift)
	}
	if !e.hasVersion(version) { // the writer may have cleared the bits just before they were set
		e.clearValidation()
	}
}

func (e *Entry) hasVersion(version uint64) bool {
	v := e.Value()
	return v != nil && v.Version() == version
}

func (e *Entry) clearValidation() {
	if e.has(validationBits) {
		e.localBits.And(^uint32(validationBits))
	}
}
