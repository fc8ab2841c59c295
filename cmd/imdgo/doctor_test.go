package main

import (
	"crypto/tls"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A process is listening at a member's address, but the cluster cannot talk to it. Every member reports the
// cause and the fix until it is resolved.
func TestDoctorNamesTheCause(t *testing.T) {
	testtier.Standard(t)
	for cause, want := range map[string]string{
		"hang":        "n3:6701 accepts connections but does not respond: its process is probably hung",
		"service":     `n3:6701 belongs to cluster "billing", not "default": give each cluster`,
		"certificate": "the remote certificate is expired or not yet valid: check for clock skew, or replace",
	} {
		t.Run(cause, func(t *testing.T) {
			if cause != "service" {
				testtier.Long(t)
			}
			synctest.Test(t, func(t *testing.T) { diagnose(t, cause, want) })
		})
	}
}

func diagnose(t *testing.T, cause, want string) {
	ca := testca.New("shop")
	validFor := func(d time.Duration) imdgo.Option {
		return imdgo.WithTLS(&tls.Config{RootCAs: testca.Pool(ca),
			Certificates: []tls.Certificate{ca.IssueUntil(time.Now().Add(d), "n1", "n2", "n3")}})
	}
	c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(validFor(1000*time.Hour),
		imdgo.WithDeadMemberTimeout(15*time.Second)))
	wantDiagnosis := func(want string) {
		t.Helper()
		time.Sleep(12 * time.Second)
		for _, name := range []string{"n1", "n2"} {
			_, out := runAgainst(t, admin.Handler(c.Node(name).Cache, admin.WithoutAuth()).ServeHTTP, "doctor")
			if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
				t.Errorf("output of imdgo doctor on %s does not contain %q: %s", name, want, out)
			}
		}
	}
	c.Kill("n3")
	kill := c.Kill
	switch cause {
	case "hang":
		c.Net().Revive("n3")
		_, err := c.Net().Node("n3").Listen("n3:6701")
		check(t, err)
		kill = c.Net().Kill
	case "service":
		c.Start("n3", imdgo.WithClusterName("billing"))
	case "certificate":
		c.Start("n3", validFor(-time.Minute))
	}
	wantDiagnosis(want)
	wantDiagnosis("members_missing") // the cluster has removed the member
	wantDiagnosis(want)
	kill("n3")
	c.Start("n3")
	wantDiagnosis("No problems found")
}
