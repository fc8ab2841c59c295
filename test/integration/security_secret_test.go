package integration

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The options are shared, because deriving the keys for a secret takes 50 ms of CPU time, or half a second
// under the race detector.
var (
	onlyOld   = imdgo.WithSecret("5f0c7a1be29d4836a7c1f05be8d29364")
	newAndOld = imdgo.WithSecret("c91e8d3f7a204b5695e2f1a3d8b7c604", "5f0c7a1be29d4836a7c1f05be8d29364")
	onlyNew   = imdgo.WithSecret("c91e8d3f7a204b5695e2f1a3d8b7c604")
)

// Both nodes log the reason, and WaitReady reports it too.
func TestNodesWithoutCommonSecretReportReason(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		wrong  imdgo.Option
		reason string
	}{
		"another secret": {onlyNew, "the two nodes have no secret in common"},
		"no secret":      {imdgo.WithInsecure(), "only one of the two nodes uses TLS"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs := map[string]*lockedBuffer{"n1": new(lockedBuffer), "n2": new(lockedBuffer),
					"n3": new(lockedBuffer)}
				c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
				start := func(n string, protection imdgo.Option) {
					handler := slog.NewTextHandler(logs[n], &slog.HandlerOptions{Level: slog.LevelWarn})
					c.Start(n, protection, imdgo.WithLogger(slog.New(handler)))
				}
				start("n1", onlyOld)
				start("n2", onlyOld)
				ok(t, waitReady(c, 20*time.Second, "n1", "n2"))
				start("n3", test.wrong)
				time.Sleep(25 * time.Millisecond)
				for n, other := range map[string]string{"n1": "n3", "n2": "n3", "n3": "n1"} {
					log := logs[n].String()
					for _, want := range []string{"check WithSecret", "event=tls_rejected", "address=" + other,
						test.reason} {
						if !strings.Contains(log, want) {
							t.Errorf("after 25 ms, the log of %s lacks %q:\n%s", n, want, log)
						}
					}
				}
				text := fmt.Sprint(waitReady(c, time.Second, "n3"))
				if !strings.Contains(text, test.reason) || strings.Contains(text, "start any missing nodes") {
					t.Errorf("WaitReady returns %s, want the reason %q and no advice", text, test.reason)
				}
				c.Kill("n3")
				c.Start("n3", onlyOld)
				c.WaitReady()
			})
		})
	}
}

// The steps follow docs/security.md.
func TestSecretIsReplacedWithoutFailedWrite(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(onlyOld))
		ok(t, c.Node("n1").Cache.Set("k", "v"))
		for _, secrets := range []imdgo.Option{newAndOld, onlyNew} {
			for i, n := range threeNodes {
				writeDuring(t, c.Node(threeNodes[(i+1)%3]), func() {
					c.Stop(n)
					c.Start(n, secrets)
					c.WaitReady()
				})
			}
		}
		wantGet(t, "k", "v", c.Nodes()...)
		wantNoTLSRejections(t, c.Nodes()...)
	})
}
