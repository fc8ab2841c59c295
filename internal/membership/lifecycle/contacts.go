package lifecycle

import (
	"slices"
	"time"
)

const (
	contactTTL  = 2 * contactTimeout
	maxContacts = 16
)

// contacts holds the addresses that a node without a leader polls in addition to its seeds: those of nodes whose
// cluster may not be reachable through the seeds.
type contacts []contact

type contact struct {
	addr string
	at   time.Time
}

// add records an address, or renews it. It copies the list, because copies of a [Machine] share it.
func (cs *contacts) add(now time.Time, addr string) {
	*cs = slices.DeleteFunc(slices.Clone(*cs), func(c contact) bool {
		return c.addr == addr || now.Sub(c.at) > contactTTL
	})
	if len(*cs) < maxContacts {
		*cs = append(*cs, contact{addr, now})
	}
}

// addrs returns the addresses that have not expired.
func (cs *contacts) addrs(now time.Time) (addrs []string) {
	for _, c := range *cs {
		if now.Sub(c.at) <= contactTTL {
			addrs = append(addrs, c.addr)
		}
	}
	return addrs
}
