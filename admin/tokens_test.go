package admin

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const hexToken = "0123456789abcdef"

// utf16LE encodes ASCII as Windows PowerShell does, but without the byte order mark.
func utf16LE(ascii string) string { return strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }

func tokensOf(t *testing.T, content string) ([]token, error) {
	file := filepath.Join(t.TempDir(), "tokens")
	check(t, os.WriteFile(file, []byte(content), 0o600))
	return readTokens(file)
}

func TestTokenFileAsPeopleSaveIt(t *testing.T) {
	for content, secret := range map[string]string{
		"\ufeffadmin:" + hexToken + "\r\n":                      hexToken,
		"\xff\xfe" + utf16LE("# ops\r\nadmin:"+hexToken+"\r\n"): hexToken,
		" Admin : " + hexToken + " \n\n":                        hexToken,
		"admin:$k8Vq!2xLw9#pZr4Tn7m":                            "$k8Vq!2xLw9#pZr4Tn7m",
		"admin:velvet otter: canyon#9":                          "velvet otter: canyon#9",
	} {
		got, err := tokensOf(t, content)
		if !slices.Equal(got, []token{{sha256.Sum256([]byte(secret)), administrator}}) {
			t.Errorf("%q: got %v, %v, want the admin token %q", content, got, err, secret)
		}
	}
}

func TestCommentOrPlaceholderIsNoToken(t *testing.T) {
	for content, cause := range map[string]string{
		"\nadmin: # the on-call team":             "line 2: the token is missing",
		"admin:${IMDGO_ADMIN_TOKEN}":              "placeholder",
		"admin:${TOKEN}":                          "placeholder",
		`admin: "{{ .Values.adminToken }}"`:       "placeholder",
		"admin:" + hexToken + " # Ada":            "a line of its own",
		"admin:" + hexToken + " read:" + hexToken: "a line of its own",
		`admin: "` + hexToken + `"`:               "quotes",
		"admin:“" + hexToken + "”":                "quotes",
		utf16LE("admin:" + hexToken):              "UTF-8",
	} {
		_, err := tokensOf(t, content)
		if err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), hexToken) {
			t.Errorf("%q: got %v, want an error with %q, and without the token", content, err, cause)
		}
	}
}

func TestAuthorizationAsClientsSendIt(t *testing.T) {
	file := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:"+hexToken)
	c := newClient(t, Handler(newShop(t), WithTokenFile(file)))
	for _, scheme := range []string{"Bearer ", "bearer ", "BEARER  ", ""} {
		c.with("Authorization", scheme+hexToken).do("GET /v1/maps", "", 200)
	}
	header, _ := c.with("Authorization", "Basic "+hexToken).do("GET /v1/maps", "", 401)
	if got := header.Get("WWW-Authenticate"); !strings.HasPrefix(got, "Bearer ") {
		t.Errorf("WWW-Authenticate = %q, want the scheme Bearer", got)
	}
}
