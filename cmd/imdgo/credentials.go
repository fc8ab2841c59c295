package main

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"github.com/inelpandzic/imdgo/internal/textfile"
)

// readToken returns the token in a file.
func readToken(file string) (string, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(string(text))
	switch {
	case strings.ContainsRune(token, 0):
		return "", fmt.Errorf("%s contains a zero byte: save it as UTF-8", file)
	case strings.ContainsAny(token, "\r\n"):
		return "", fmt.Errorf("%s has several lines: it must contain only the token", file)
	}
	return token, nil
}

// readTLSConfig returns the TLS settings from the files that the environment names.
func readTLSConfig() (*tls.Config, error) {
	config := new(tls.Config)
	if file := os.Getenv("IMDGO_CA"); file != "" {
		pem, err := textfile.Read(file)
		if err != nil {
			return nil, fmt.Errorf("reading IMDGO_CA: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("IMDGO_CA: %s contains no certificate in the PEM format", file)
		}
	}
	if file := os.Getenv("IMDGO_CERT"); file != "" {
		chain, chainErr := textfile.Read(file)
		key, keyErr := textfile.Read(os.Getenv("IMDGO_KEY"))
		certificate, err := tls.X509KeyPair(chain, key)
		if err := cmp.Or(chainErr, keyErr, err); err != nil {
			return nil, fmt.Errorf("reading IMDGO_CERT and IMDGO_KEY: %w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}
