package imdgo_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/inelpandzic/imdgo"
)

// While a secret is being rotated, the nodes also accept the old one. Unset the second variable
// when the rotation is complete.
func ExampleWithSecret_rotation() {
	cache, err := imdgo.New(
		imdgo.WithMembers("192.168.10.1", "192.168.10.2", "192.168.10.3"),
		imdgo.WithSecret(os.Getenv("CACHE_SECRET"), os.Getenv("CACHE_OLD_SECRET")))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
}

// The node loads its certificate and key for each new connection, so the files can be rotated
// without a restart.
func ExampleWithTLS() {
	dir := certificateFiles() // contains ca.pem, node.pem and node.key
	defer os.RemoveAll(dir)

	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		log.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	load := func() (*tls.Certificate, error) {
		c, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key"))
		return &c, err
	}

	cache, err := imdgo.New(
		imdgo.WithBindAddr("127.0.0.1:0"), // in production, use WithMembers
		imdgo.WithTLS(&tls.Config{
			RootCAs:              trusted,
			GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return load() },
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return load() },
		}))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	fmt.Println(cache.Set("key", "value"))
	// Output: <nil>
}
