package lifecycle

import "testing"

func TestNewPolicy(t *testing.T) {
	expect(t, "witnesses with DNS", NewPolicy(SeedConfig{Len: 1, Dynamic: true, Quorum: 3}).witnesses, 2)
	expect(t, "awaits contact at a random port", NewPolicy(SeedConfig{Len: 1}).awaitContact, false)
}
