package admin_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

func TestPlaceholderIsNoToken(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	for token, isValid := range map[string]bool{"# the on-call team": false, "${IMDGO_ADMIN_TOKEN}": false,
		"{{.Values.adminToken}}": false, "%IMDGO_ADMIN_TOKEN%": false, "<your-admin-token>": false,
		"k8Vq!2xLw9#pZr4Tn7m$": true, "velvet otter canyon drum": true, "velvet otter # Ada": false,
		"velvet otter read:canyon": false, "velvet otter: canyon#9": true} {
		file := filepath.Join(t.TempDir(), "tokens")
		if err := os.WriteFile(file, []byte("admin:"+token), 0o600); err != nil {
			t.Fatal(err)
		}
		r, w := httptest.NewRequest(http.MethodGet, "/metrics", nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer "+token)
		admin.Handler(cache, admin.WithTokenFile(file)).ServeHTTP(w, r)
		if (w.Code == http.StatusOK) != isValid {
			t.Errorf("the token %q gets status %d", token, w.Code)
		}
	}
}
