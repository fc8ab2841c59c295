package subprocess_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// childEnv is the environment variable that makes the test binary run as a child.
const childEnv = "IMDGO_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) == "" {
		os.Exit(m.Run())
	}
	if err := subprocess.Serve(context.Background(), child{}); err != nil {
		log.Fatal(err)
	}
}

type child struct{}

func (child) Double(n int, result *int) error {
	fmt.Println("this output must not reach the parent")
	*result = 2 * n
	return nil
}

func (child) Fail(string, *int) error { return errors.New("injected failure") }

func (child) Hang(int, *int) error { select {} }

func start(t *testing.T) *subprocess.Process {
	t.Helper()
	p, err := subprocess.Start(subprocess.Command([]string{childEnv + "=1"}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

func TestChildResponds(t *testing.T) {
	p := start(t)
	var got int
	err := p.Call(t.Context(), "Double", 21, &got)
	if got != 42 || err != nil {
		t.Errorf("got %d, %v, want 42", got, err)
	}
	for method, want := range map[string]string{"Fail": "injected failure", "Sing": "Sing", "Double": "type"} {
		err := p.Call(t.Context(), method, "text", nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error containing %q", method, err, want)
		}
	}
}

func TestKillFailsPendingCalls(t *testing.T) {
	p := start(t)
	call := p.Go("Hang", 0, nil)
	p.Kill()
	<-call.Done
	if call.Error == nil {
		t.Error("a call to a killed child succeeded")
	}
}

func TestChildExitsAtEOFDespitePendingCalls(t *testing.T) {
	p := start(t)
	p.Go("Hang", 0, nil)
	p.Stop(time.Minute)
	if err := p.Wait(); err != nil {
		t.Errorf("the child exited with: %v", err)
	}
}

func TestCallTimesOut(t *testing.T) {
	p := start(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := p.Call(ctx, "Hang", 0, nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
}
