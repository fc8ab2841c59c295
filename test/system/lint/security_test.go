package lint

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestSecurityGuideCommands runs the commands in docs/security.md that create certificates, and checks that
// a node can use the result.
func TestSecurityGuideCommands(t *testing.T) {
	if version, err := exec.Command("openssl", "version").Output(); err != nil ||
		!strings.HasPrefix(string(version), "OpenSSL 3") {
		t.Skipf("OpenSSL 3 is not installed: %s, %v", version, err)
	}
	document, err := os.ReadFile(filepath.Join(root, "docs", "security.md"))
	if err != nil {
		t.Fatal(err)
	}
	var commands strings.Builder
	for line := range strings.Lines(string(document)) {
		if strings.HasPrefix(line, "    ") {
			commands.WriteString(line)
		}
		if strings.HasPrefix(line, "## Use TLS") {
			break
		}
	}
	dir := t.TempDir()
	cmd := exec.Command("sh", "-e", "-c", commands.String())
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s\n%s", err, &commands, out)
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	node, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := node.Leaf.Verify(x509.VerifyOptions{
			Roots:     trusted,
			DNSName:   "cache-1",
			KeyUsages: []x509.ExtKeyUsage{usage},
		}); err != nil {
			t.Errorf("key usage %d: %v", usage, err)
		}
	}
}
