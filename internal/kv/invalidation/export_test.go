package invalidation

// IsZero reports whether all counters of the set are 0.
func (s *Set) IsZero() bool {
	for i := range s.buckets {
		if s.buckets[i].Load() != 0 {
			return false
		}
	}
	return s.holders.Load() == 0 && s.wildcards.Load() == 0
}
