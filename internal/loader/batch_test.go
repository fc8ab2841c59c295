package loader

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

func TestBatchLoadsEachMissingKeyOnceInOneQuery(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.set("cached", "C")
		c := f.getMany("a", "cached", "a", "2/b")
		f.wantQuery("a", "2/b").replyWith(found("A"), found("B"))
		c.want("B", "A", "C")
		f.wantStored("a", "A")
		f.wantStored("2/b", "B")
	})
}

func TestBatchJoinsRunningLoads(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("a")
		c := f.getMany("a", "b")
		f.wantQuery("a").reply("A")
		f.wantQuery("b").reply("B")
		c.want("A", "B")
	})
}

// Otherwise two batches on different nodes could wait for each other.
func TestBatchLoadsItsOwnKeysBeforeItWaits(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("a", loadingElsewhere)
		c := f.getMany("a", "b")
		f.wantQuery("b").reply("B")
		f.wantStored("b", "B")
		f.shard.set("a", "A")
		c.want("A", "B")
	})
}

func TestSlowBatchDoesNotDelayKeyThatAnotherNodeLoads(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("a", loadingElsewhere)
		f.getMany("a", "slow")
		f.wantQuery("slow")
		c := f.get("a")
		f.shard.set("a", "A")
		c.want("A")
	})
}

func TestChangeOfOneKeyDiscardsNoOtherInBatch(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.getMany("a", "b")
		f.shard.remove("a")
		f.wantQuery("a", "b").replyWith(found("A"), found("B"))
		f.wantNotStored("a")
		f.wantStored("b", "B")
	})
}

// Another key may have caused the error.
func TestCallersRetryTogetherAfterErrorOfAnotherBatch(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		batch := f.getMany("good", "bad")
		first := f.get("good")
		second := f.get("good")
		f.wantQuery("good", "bad").fail(errSource)
		batch.wantErr(errSource)
		f.wantQuery("good").reply("v")
		first.want("v")
		second.want("v")
	})
}

func TestOmittedKeyIsAbsentOnlyForBatches(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		first := f.getMany("k")
		second := f.getMany("k")
		single := f.get("k")
		f.wantQuery("k").replyWith(absent)
		first.want()
		second.want()
		f.wantQuery("k").fail(errs.ErrNotFound)
		single.wantErr(errs.ErrNotFound)
	})
}

func TestAbsenceIsReportedToOtherNodes(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.getMany("a", "b")
		f.wantQuery("a", "b").replyWith(found("A"), absent)
		a, b := f.shard.leaseOf("a"), f.shard.leaseOf("b")
		if a.absent || !b.absent {
			f.t.Errorf("the leases are %+v and %+v, want only the second to be absent", a, b)
		}
	})
}

func TestAbsenceIsNotSharedAfterAnInvalidation(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.getMany("k")
		f.shard.inject(faults{responseDelay: time.Millisecond})
		f.shard.setLease("k", leaseState{absent: true})
		f.shard.remove("k")
		later := f.getMany("k")
		time.Sleep(2 * time.Millisecond)
		f.wantQuery("k").reply("v")
		later.want("v")
	})
}

// A deposed leader may report the absence of a key that has been invalidated since.
func TestAbsenceOnAnotherNodeIsSharedOnlyIfEventual(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		c := f.getMany("k")
		f.shard.setLease("k", leaseState{absent: true})
		c.want()

		f.shard.setLease("k", loadingElsewhere)
		c = f.reopen(linearizable).getMany("k")
		f.shard.setLease("k", leaseState{absent: true})
		f.wantQuery("k").reply("v")
		c.want("v")
	})
}

func TestSplitFitsLeaseRequests(t *testing.T) {
	a, b := newFakeShard(false), newFakeShard(false)
	keys := func(s shard, n, size int) []*hit {
		return slices.Repeat([]*hit{{s, group.Entry{Key: strings.Repeat("k", size)}}}, n)
	}
	for _, tt := range []struct {
		name string
		keys []*hit
		want []int
	}{
		{"shards", slices.Concat(keys(a, 1, 1), keys(b, 1, 1), keys(a, 1, 1)), []int{2, 1}},
		{"many keys", keys(a, lease.MaxKeys+1, 1), []int{lease.MaxKeys, 1}},
		{"long keys", keys(a, 5, lease.MaxBytes/4), []int{4, 1}},
	} {
		var got []int
		for _, batch := range split(tt.keys) {
			got = append(got, len(batch))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got batches of %v keys, want %v", tt.name, got, tt.want)
		}
	}
}
