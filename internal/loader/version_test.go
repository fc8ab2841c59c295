package loader

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/lease"
)

// The load function may read entries that the leader has already removed.
func TestLoadOnLaggingReplicaCountsAsOlderThanInvalidation(t *testing.T) {
	for name, invalidate := range map[string]func(*fakeShard){
		"key": func(s *fakeShard) { s.remove("k") },
		"tag": func(s *fakeShard) { s.invalidateTag("red") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.shard.inject(faults{lagging: true})
				invalidate(f.shard)
				c := f.get("k")
				sleep(lease.Timeout)
				q := f.wantQuery("k")
				sleep(2 * lease.PollInterval) // the lease is renewed
				q.reply("v", "red")
				c.want("v")
				f.wantNotStored("k")
			}, tagged)
		})
	}
}

func TestLoadWaitsBrieflyForReplicaThatLacksChangeOfItsKey(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.inject(faults{lagging: true})
		f.shard.remove("k")
		f.get("k")
		f.wantNoQuery()
		f.shard.heal()
		f.wantQuery("k").reply("v")
		f.wantStored("k", "v")
	})
}

func TestLagOfOtherKeysNeitherDelaysNorDiscardsLoad(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.inject(faults{lagging: true})
		f.shard.remove("other")
		f.load("k", "v")
		f.wantStored("k", "v")
	})
}
