// Package history stores one sample of statistics per second for the last hour.
package history

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	// Length is the time span that a History covers.
	Length = time.Hour
	// Interval is the time between two samples.
	Interval = time.Second
	// MaxSeries is the maximum number of series, enough for 30 members and 20 maps. Each takes up to 14 KiB.
	MaxSeries = 165

	maxSamples = int64(Length / Interval)
	// maxBackwardStep is how many seconds the wall clock may step back. A larger step resets the history.
	maxBackwardStep = 60
)

// Name identifies a series. Stat is the statistic. Scope is the member or map that it describes, or "" for
// the whole cluster.
type Name struct{ Stat, Scope string }

// Value is one sample of a series.
type Value struct {
	Name
	Number float64
}

// History holds the samples of the last hour. The zero value is ready to use. It is safe for concurrent
// use.
type History struct {
	mu     sync.Mutex // guards series
	series map[Name]*series
}

// series holds the samples of one statistic. It keeps a slot for every second, including gaps, so a lookup
// takes constant time.
type series struct {
	first, last int64     // Unix times of the first and the latest sample ever added
	ring        []float32 // one slot per second, for up to an hour; NaN marks a gap
}

// Add records values at the given time. Beyond MaxSeries, a new series replaces one that no longer receives
// samples.
func (h *History) Add(at time.Time, values []Value) {
	second := at.Unix()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.series == nil {
		h.series = make(map[Name]*series)
	}
	for name, s := range h.series {
		if second-s.last >= maxSamples || s.last-second > maxBackwardStep {
			delete(h.series, name)
		}
	}
	for _, v := range values {
		s := h.series[v.Name]
		if s == nil && len(h.series) == MaxSeries {
			evicted := h.evict(second)
			if !evicted {
				continue
			}
		}
		if s == nil {
			s = &series{first: second, last: second - 1}
			h.series[v.Name] = s
		}
		s.add(second, float32(v.Number))
	}
}

// evict removes the series whose last sample is oldest. It returns false if all series are up to date. The
// caller holds mu.
func (h *History) evict(second int64) bool {
	var oldest Name
	last := second - 1 // keep series that may still get a sample for this second
	for name, s := range h.series {
		if s.last < last {
			oldest = name
			last = s.last
		}
	}
	if last < second-1 {
		delete(h.series, oldest)
	}
	return last < second-1
}

func (s *series) add(second int64, value float32) {
	if second <= s.last { // two samples in one second, or a small backward clock step
		if second >= s.first {
			s.ring[(second-s.first)%maxSamples] = value
		}
		return
	}
	for s.last < second-1 {
		s.push(float32(math.NaN()))
	}
	s.push(value)
}

// push adds the sample of the next second.
func (s *series) push(value float32) {
	s.last++
	if int64(len(s.ring)) < maxSamples {
		s.ring = append(s.ring, value)
		return
	}
	s.ring[(s.last-s.first)%maxSamples] = value
}

// at returns the sample of a second, or NaN.
func (s *series) at(second int64) float64 {
	if second > s.last || second <= s.last-maxSamples || second < s.first {
		return math.NaN()
	}
	return float64(s.ring[(second-s.first)%maxSamples])
}

// Point summarizes the samples of one period.
type Point struct {
	At             time.Time // the start of the period
	Min, Mean, Max float64
}

// Series holds the points of one statistic. Periods without samples are omitted.
type Series struct {
	Name
	Points []Point
}

// Read returns all series between from and to, sorted by name. step is the length of each period, at least
// a second. Periods start at multiples of step, so their boundaries are stable across calls.
func (h *History) Read(from, to time.Time, step time.Duration) []Series {
	width := max(int64(step/Interval), 1)
	h.mu.Lock()
	defer h.mu.Unlock()
	var all []Series
	for name, s := range h.series {
		out := Series{Name: name}
		start := max(from.Unix(), s.first, s.last-maxSamples+1)
		for period := start - start%width; period <= min(to.Unix(), s.last); period += width {
			if p, ok := s.summary(period, period+width); ok {
				out.Points = append(out.Points, p)
			}
		}
		if len(out.Points) > 0 {
			all = append(all, out)
		}
	}
	slices.SortFunc(all, func(a, b Series) int {
		return cmp.Or(cmp.Compare(a.Stat, b.Stat), cmp.Compare(a.Scope, b.Scope))
	})
	return all
}

// summary summarizes the samples of the seconds in [from, to).
func (s *series) summary(from, to int64) (Point, bool) {
	p := Point{At: time.Unix(from, 0).UTC(), Min: math.Inf(1), Max: math.Inf(-1)}
	n := 0
	for second := max(from, s.first, s.last-maxSamples+1); second < min(to, s.last+1); second++ {
		if v := s.at(second); !math.IsNaN(v) {
			p.Min = min(p.Min, v)
			p.Max = max(p.Max, v)
			p.Mean += v
			n++
		}
	}
	p.Mean /= float64(max(n, 1))
	return p, n > 0
}
