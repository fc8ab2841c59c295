package fsm

import (
	"context"
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// startChecksum applies a Checksum, and returns its task and the result that it must have.
func (r *replica) startChecksum(t *testing.T) (task ChecksumTask, want Checksum) {
	t.Helper()
	r.do(0, command.AppendChecksum(nil, timeout))
	tasks := r.TakeChecksumTasks()
	if len(tasks) != 1 {
		t.Fatalf("a Checksum has left %d tasks, want 1", len(tasks))
	}
	want.Index, want.Hash = r.Hash()
	return tasks[0], want
}

func TestChecksumIgnoresLaterWrites(t *testing.T) {
	r := newReplica(t)
	for i := range 100 {
		r.do(0, set(fmt.Sprint("k", i), "old", noTTL), put(mapNamed("pages"), fmt.Sprint("k", i), i))
	}
	task, want := r.startChecksum(t)
	r.do(0, set("k1", "new", noTTL), set("added", "new", noTTL), del("k2"), setTTL("k3", hour),
		command.AppendClear(nil, timeout, mapNamed("pages")))
	task(t.Context().Err)
	if got := r.Checksum(); got != want {
		t.Errorf("Checksum = %x, want %x", got, want)
	}
	if len(r.Views.open) != 0 {
		t.Error("the view is still open")
	}
}

func TestChecksumIsThatOfTheLatestOperation(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "old", noTTL))
	earlier, _ := r.startChecksum(t)
	r.do(0, set("k", "new", noTTL))
	later, want := r.startChecksum(t)
	later(t.Context().Err)
	earlier(t.Context().Err)
	if got := r.Checksum(); got != want {
		t.Errorf("Checksum = %x, want %x", got, want)
	}
}

// A hash of only some entries would report a divergence.
func TestInterruptedChecksumHasNoResult(t *testing.T) {
	for name, interrupt := range map[string]func(*replica, context.CancelFunc){
		"canceled": func(_ *replica, cancel context.CancelFunc) { cancel() },
		"aborted":  func(r *replica, _ context.CancelFunc) { r.Views.Abort(ErrRetentionLimit) },
		"reset":    func(r *replica, _ context.CancelFunc) { r.Reset() },
	} {
		r := newReplica(t)
		r.do(0, set("a", "v", noTTL), put(mapNamed("pages"), "b", maxReadBytes))
		task, _ := r.startChecksum(t)
		ctx, cancel := context.WithCancel(t.Context())
		interrupt(r, cancel)
		task(ctx.Err)
		cancel()
		if got := r.Checksum(); got != (Checksum{}) || len(r.Views.open) != 0 {
			t.Errorf("%s: Checksum = %x with %d open views, want none", name, got, len(r.Views.open))
		}
	}
}

// Writes wait for a canceled checksum, so it must not go on with the other maps.
func TestCanceledChecksumStopsAtOnce(t *testing.T) {
	r := newReplica(t)
	for _, name := range []string{"pages", "users", "prices"} {
		r.do(0, put(mapNamed(name), "k", maxReadBytes))
	}
	task, _ := r.startChecksum(t)
	batches := 0
	task(func() error {
		batches++
		return context.Canceled
	})
	if batches != 1 {
		t.Errorf("a canceled checksum has hashed %d batches, want 1", batches)
	}
}
