package placeholder

import "testing"

func TestPlaceholders(t *testing.T) {
	for _, s := range []string{
		"${CACHE_SECRET}", "${CACHE_SECRET:-}", "${{ secrets.CACHE_SECRET }}", "$(CACHE_SECRET)",
		"$(openssl rand -hex 32)", "$CACHE_SECRET_2", "$cache_secret", "$Env:CACHE_SECRET", "%CACHE_SECRET%",
		"{{ .Values.secret | quote }}", "#{CacheSecret}#", "<%= @secret %>", "<output of: openssl rand -hex 32>",
		"{cache_secret}", ` "${CACHE_SECRET}"` + "\r\n", "'<your-token>'",
	} {
		if !Is(s) {
			t.Errorf("%q is taken for a credential", s)
		}
	}
}

func TestCredentials(t *testing.T) {
	for _, s := range []string{
		"", "5f0c7a1be29d4836a7c1f05be8d29364", "velvet otter canyon drum", "q0N+7x/Lk2Vw9rT4mZ8bYg==",
		"$k8Vq2xLw9pZr4Tn7m", "%k8Vq!2xLw9#pZr4Tn7%", "<k8Vq!2xLw9#pZr4Tn7>", "${k8Vq!2xLw9#pZr4Tn7m",
		"$2b$12$k8Vq2xLw9pZr4Tn7m", "{5f0c7a1b-e29d-4836-a7c1-f05be8d29364}", "5f0c7a1be29d4836-${STAGE}",
	} {
		if Is(s) {
			t.Errorf("%q is taken for a placeholder", s)
		}
	}
}
