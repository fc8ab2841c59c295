package eviction

const (
	// maxSamples is the number of clock samples that a policy keeps. A policy of n entries takes
	// samplesPerTurnover samples for every n additions and reinsertions.
	maxSamples         = 64
	samplesPerTurnover = 16
)

// samples determines the reading of Config.Clock at which an entry was added. Storing that reading in the
// entry would take 8 more bytes. Instead, the entry stores the number of additions that the policy had seen
// by then, and samples records the clock at some of those counts.
//
// The result may be too early by the time that it takes to add a sixteenth of the policy's entries. If more
// than four times the number of entries have been added since an entry was, it gets the time of the oldest
// sample.
type samples struct {
	buf             [maxSamples]sample // oldest first
	n               int
	untilNextSample int // additions and reinsertions until the next sample
}

type sample struct {
	count uint32 // number of additions when the sample was taken
	clock uint64
}

// add records an addition or a reinsertion, and returns the count of additions to store in the entry. It
// takes a sample after enough calls, or if the clock has advanced far since the last one. Each sample needs
// a distinct count, so add increments the count if nothing was added since the last sample. Otherwise
// entries that are reinserted in a map that is only read would never get a newer time.
func (s *samples) add(count uint32, clock uint64, entries int) uint32 {
	if s.n > 0 {
		last := s.buf[s.n-1]
		s.untilNextSample = max(s.untilNextSample-1, 0)
		if clock == last.clock ||
			(s.untilNextSample > 0 && clock-last.clock <= (clock-s.buf[0].clock)/samplesPerTurnover) {
			return count
		}
		if count == last.count {
			count++
		}
	}
	s.untilNextSample = entries / samplesPerTurnover
	if s.n == maxSamples {
		copy(s.buf[:], s.buf[1:])
		s.n--
	}
	s.buf[s.n] = sample{count, clock}
	s.n++
	return count
}

// at returns the clock reading at the time when the count of additions was count-age.
func (s *samples) at(age, count uint32) uint64 {
	for i := s.n - 1; i > 0; i-- {
		if count-s.buf[i].count >= age {
			return s.buf[i].clock
		}
	}
	return s.buf[0].clock
}
