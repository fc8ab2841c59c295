package lint

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// TestErrorsNameThePackage checks that all errors are distinct and start with the package name.
func TestErrorsNameThePackage(t *testing.T) {
	all := []error{imdgo.ErrNotFound, imdgo.ErrClosed, imdgo.ErrNoLeader, imdgo.ErrTimeout, imdgo.ErrUnknownOutcome,
		imdgo.ErrTooLarge, imdgo.ErrAborted, imdgo.ErrRejected,
		imdgo.ErrFull, imdgo.ErrMapMismatch, imdgo.ErrRemoved, imdgo.ErrStale, imdgo.ErrInvalid, imdgo.ErrDiverged}
	texts := make(map[string]bool)
	for _, err := range all {
		text := err.Error()
		if !strings.HasPrefix(text, "imdgo: ") || texts[text] {
			t.Errorf("error %q", text)
		}
		texts[text] = true
	}
}

// TestPublicSignaturesHaveNoInternalTypes checks that users can name every type in the API.
func TestPublicSignaturesHaveNoInternalTypes(t *testing.T) {
	testtier.Standard(t)
	internals := []string{"command.", "node.", "transport.", "fsm.", "store.", "forward.", "value.", "manage."}
	for dir, known := range map[string]string{".": "\nfunc New(", "./monitor": "\ntype Member struct"} {
		cmd := exec.Command("go", "doc", "-all", dir)
		cmd.Dir = root
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(out), known) {
			t.Fatalf("go doc does not show the public API:\n%s", out)
		}
		for line := range strings.Lines(string(out)) {
			signature := strings.HasPrefix(line, "func ") || strings.HasPrefix(line, "type ")
			for _, internal := range internals {
				if signature && strings.Contains(line, internal) {
					t.Errorf("an internal type in the public API: %s", line)
				}
			}
		}
	}
}
