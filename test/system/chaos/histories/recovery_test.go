package histories

import (
	"testing"
	"time"
)

// An event ends at 10 s. All nodes but e accept writes of the cluster 1 throughout.
func TestRecoveryNeedsAWriteOnEachNode(t *testing.T) {
	for name, c := range map[string]struct {
		cluster string // of the writes on e
		writes  span
		want    time.Duration
	}{
		"after the event":    {"1", span{15 * sec, 20 * sec}, 15*sec + time.Millisecond},
		"before the event":   {"1", span{sec, 10 * sec}, forever},
		"in another cluster": {"2", span{15 * sec, 20 * sec}, forever},
	} {
		r := autoscaledRecord()
		r.write("1", span{sec, 20 * sec}, r.a, r.b, r.c, r.d)
		r.write(c.cluster, c.writes, r.e)
		if got := r.recoveredAt(10 * sec); got != c.want {
			t.Errorf("%s: recovered at %v, want %v", name, got, c.want)
		}
	}
}

func TestFaultsThatOutlastTheirEvent(t *testing.T) {
	const promptly = 11*sec + time.Millisecond
	for name, c := range map[string]struct {
		durable bool
		down    int
		want    time.Duration
	}{
		"two members are down":               {false, 2, 10*sec + replicaWait},
		"one with a data directory is down":  {true, 1, promptly},
		"two with data directories are down": {true, 2, forever},
	} {
		r := autoscaledRecord()
		r.durable = c.durable
		r.write("1", span{sec, 20 * sec}, r.a, r.b, r.c, r.d, r.e)
		for _, n := range []*node{r.d, r.e}[:c.down] {
			delete(r.running, n)
		}
		if got := r.recoveredAt(10 * sec); got != c.want {
			t.Errorf("%s: recovered at %v, want %v", name, got, c.want)
		}
	}

	r := autoscaledRecord()
	r.e.name = r.d.name
	r.write("1", span{sec, 20 * sec}, r.a, r.b, r.c, r.d, r.e)
	if got := r.recoveredAt(10 * sec); got != forever {
		t.Errorf("two processes have one name: recovered at %v", got)
	}
}

// The machines of d and e fail at 10 s.
func TestPartitionsAwaitOnlySilentMembers(t *testing.T) {
	const lacksReplicas = "a is not ready: waiting for partition replicas"
	for name, c := range map[string]struct {
		change    func(*record)
		isAwaited bool
	}{
		"they are silent":         {func(*record) {}, true},
		"they refuse connections": {func(r *record) { clear(r.blackholed) }, false},
		"they have closed":        {func(r *record) { clear(r.crashAddrs) }, false},
		"only one is down": {func(r *record) {
			r.exits = r.exits[:1]
			r.running[r.e] = &process{}
		}, false},
		"the silent one has been removed": {func(r *record) {
			delete(r.blackholed, r.crashAddrs["d1"])
			r.removed["e1"] = 10 * sec
		}, false},
	} {
		r := autoscaledRecord()
		r.deadTimeout = time.Hour
		r.hasPartitions.Store(true)
		r.write("1", span{sec, 20 * sec}, r.a, r.b, r.c, r.d, r.e)
		for _, n := range []*node{r.d, r.e} {
			r.lose(10*sec, n)
			r.crashAddrs[n.name+"1"] = r.running[n].addr
			r.blackholed[r.running[n].addr] = true
			delete(r.running, n)
		}
		c.change(r)
		if got := r.recoveredAt(10 * sec); (got == 73*sec) != c.isAwaited || got > 73*sec {
			t.Errorf("%s: recovered at %v", name, got)
		}
		if got := r.replicaLimit(10*sec, lacksReplicas, []string{"d1", "e1"}); (got == 75*sec) != c.isAwaited {
			t.Errorf("%s: the recovery may take %v", name, got)
		}
		if got := r.replicaLimit(10*sec, "a is not ready: no leader", []string{"d1", "e1"}); got != 0 {
			t.Errorf("%s: without a leader, the recovery may take %v", name, got)
		}
	}
}

// The cluster 2 is recovered at 10 s, and accepts writes from 12 s. The member e exits at 15 s.
func TestPartitionsAwaitOnlyASurvivorThatHasNotJoined(t *testing.T) {
	const promptly = 16*sec + time.Millisecond
	for name, c := range map[string]struct {
		change func(*record)
		want   time.Duration
	}{
		"e has not joined":        {func(*record) {}, 12*sec + time.Millisecond + rejoinWait},
		"e has joined":            {func(r *record) { r.write("2", span{12 * sec, 14 * sec}, r.e) }, promptly},
		"e had exited before":     {func(r *record) { r.exits[0].at = 9 * sec }, promptly},
		"e was not a member":      {func(r *record) { delete(r.clusters, "e1") }, promptly},
		"e was cut off":           {func(r *record) { r.breakLinks(cut, span{5 * sec, 11 * sec}, r.a, r.e) }, promptly},
		"there are no partitions": {func(r *record) { r.hasPartitions.Store(false) }, promptly},
	} {
		r := autoscaledRecord()
		r.hasPartitions.Store(true)
		r.write("1", span{sec, 5 * sec}, r.e)
		recovery := r.form("2", "1", 10*sec, r.a)
		recovery.ids = map[*node]string{r.e: "e1"}
		r.write("2", span{12 * sec, 20 * sec}, r.a, r.b, r.c, r.d)
		r.lose(15*sec, r.e)
		delete(r.running, r.e)
		c.change(r)
		if got := r.recoveredAt(15 * sec); got != c.want {
			t.Errorf("%s: recovered at %v, want %v", name, got, c.want)
		}
	}
}

// Two members go down at 10 s, and the next event follows before a partition has stopped waiting for them.
func TestRecoveryDoesNotCountBeforeItHappens(t *testing.T) {
	const event, at = 10 * sec, 10*sec + replicaWait
	if hasRecovered(event, at, at-sec) || !hasRecovered(event, at, at) {
		t.Error("a recovery must count from its time on")
	}
}
