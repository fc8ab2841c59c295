package main

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
)

func saveFile(t *testing.T, content string) string {
	file := filepath.Join(t.TempDir(), "saved")
	check(t, os.WriteFile(file, []byte(content), 0o600))
	return file
}

// savedOnWindows returns ASCII text as Notepad and PowerShell save it.
func savedOnWindows(ascii string) []string {
	ascii = strings.ReplaceAll(ascii, "\n", "\r\n")
	return []string{"\ufeff" + ascii, "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"}
}

func TestTokenFileAsPeopleSaveIt(t *testing.T) {
	const token = "velvet otter canyon drum"
	serve(t, newShop(t), admin.WithTokenFile(saveFile(t, "read:"+token)))
	for _, content := range savedOnWindows(token + "\n") {
		t.Setenv("IMDGO_TOKEN_FILE", saveFile(t, content))
		wantOutput(t, "get greeting", exitOK, "hello", "")
	}
	for content, cause := range map[string]string{
		"# ops\n" + token: "several lines",
		"read:" + token:   "without its role",
		"v\x00e\x00":      "UTF-8",
	} {
		t.Setenv("IMDGO_TOKEN_FILE", saveFile(t, content))
		wantOutput(t, "get greeting", exitFailed, "", cause)
	}
}

func TestCertificatesAsPeopleSaveThem(t *testing.T) {
	own := testca.New("ca").Config("ada").Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	check(t, err)
	asPEM := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	certificates := savedOnWindows(asPEM("CERTIFICATE", own.Certificate[0]))
	keys := savedOnWindows(asPEM("PRIVATE KEY", key))
	for i := range keys {
		t.Setenv("IMDGO_CA", saveFile(t, certificates[i]))
		t.Setenv("IMDGO_CERT", saveFile(t, certificates[i]))
		t.Setenv("IMDGO_KEY", saveFile(t, keys[i]))
		config, err := readTLSConfig()
		check(t, err)
		if !bytes.Equal(config.Certificates[0].Certificate[0], own.Certificate[0]) {
			t.Errorf("%.20q… yields another certificate", certificates[i])
		}
	}
}
