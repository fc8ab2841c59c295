package textfile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRead(t *testing.T) {
	for content, want := range map[string]string{
		"":                       "",
		"a":                      "a",
		"caf\xe9\r\n":            "caf\xe9\r\n", // a token in Latin-1 keeps its bytes
		"\ufeffé\r\n":            "é\r\n",
		"\xff\xfe\xe9\x00\n\x00": "é\n",
		"\xfe\xff\x00\xe9\x00\n": "é\n",
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := Read(path); err != nil || string(got) != want {
			t.Errorf("Read(%q) = %q, %v, want %q", content, got, err, want)
		}
	}
}
