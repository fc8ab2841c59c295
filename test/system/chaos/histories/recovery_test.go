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

// The cluster 2 is recovered at 10 s, and accepts writes from 12 s.
func TestPartitionsAwaitOnlyASurvivorThatHasNotJoined(t *testing.T) {
	const promptly = 16*sec + time.Millisecond
	for name, c := range map[string]struct {
		wasMember, hasJoined bool
		exit, want           time.Duration
	}{
		"before the recovery": {true, false, 9 * sec, promptly},
		"before it joins":     {true, false, 15 * sec, 12*sec + time.Millisecond + rejoinWait},
		"after it has joined": {true, true, 15 * sec, promptly},
		"as a new process":    {false, false, 15 * sec, promptly},
	} {
		r := autoscaledRecord()
		if c.wasMember {
			r.write("1", span{sec, 5 * sec}, r.e)
		}
		r.form("2", "1", 10*sec, r.a).ids = map[*node]string{r.e: "e1"}
		r.write("2", span{12 * sec, 20 * sec}, r.a, r.b, r.c, r.d)
		if c.hasJoined {
			r.write("2", span{12 * sec, 14 * sec}, r.e)
		}
		r.lose(c.exit, r.e)
		delete(r.running, r.e)
		if got := r.recoveredAt(15 * sec); got != c.want {
			t.Errorf("e exits %s: recovered at %v, want %v", name, got, c.want)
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
