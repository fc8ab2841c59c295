package transport

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenHandshake(t *testing.T) {
	golden.Bytes(t, "preamble", samplePreamble.encode())
	golden.Bytes(t, "reply", reply{1, Busy, 0x1112131415161718, 1, 4}.encode())
	golden.Bytes(t, "numbers", fmt.Appendf(nil, "%d %d %d\n", []Purpose{PurposeRPC, PurposeTransfer, PurposeClient},
		[]Rejection{Admitted, WrongVersion, WrongClusterName, Busy, NotReady, UnknownPurpose, TLSMismatch},
		ClusterID(1).Provisional()))
}

// Every release must accept the certificates that the first release derived from the same secret.
func TestGoldenSecret(t *testing.T) {
	secure, err := NewSecret("5f0c7a1be29d4836a7c1f05be8d2936410fb7c2ea95d4e83b6a1c07f92e5d348")
	if err != nil {
		t.Fatal(err)
	}
	chain, err := x509.ParseCertificates(golden.File(t, "secret.der", func() []byte {
		return bytes.Join(secure.client.Certificates[0].Certificate, nil)
	}))
	if err != nil {
		t.Fatal(err)
	}
	intermediates := x509.NewCertPool()
	intermediates.AddCert(chain[1])
	if _, err := chain[0].Verify(x509.VerifyOptions{DNSName: secure.client.ServerName, Roots: secure.client.RootCAs,
		Intermediates: intermediates}); err != nil {
		t.Errorf("the certificate of the first release was rejected: %v", err)
	}
}
