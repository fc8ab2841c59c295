package admin

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/placeholder"
	"github.com/inelpandzic/imdgo/internal/textfile"
)

// This file parses the file of [WithTokenFile]. Its errors are logged, so they never quote a line.

const (
	// maxTokenFileSize is in bytes.
	maxTokenFileSize = 64 << 10
	// minTokenLength is long enough that a random token cannot be guessed.
	minTokenLength = 15
)

func readTokens(path string) (tokens []token, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	saved, err := io.ReadAll(io.LimitReader(file, maxTokenFileSize+1))
	if err != nil {
		return nil, err
	}
	if len(saved) > maxTokenFileSize {
		return nil, fmt.Errorf("token file %s is larger than %d bytes", path, maxTokenFileSize)
	}
	text, err := io.ReadAll(textfile.NewReader(bytes.NewReader(saved)))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		t, err := parseToken(line)
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, i+1, err)
		}
		tokens = append(tokens, t)
	}
	if len(tokens) == 0 {
		return nil, fmt.Errorf("%s contains no tokens", path)
	}
	return tokens, nil
}

var (
	// afterToken matches a comment or a second role on the line of a token. Other words may belong to a passphrase.
	afterToken = regexp.MustCompile(`(?i)\s(#|(` + strings.Join(roleNames[scraper:], "|") + `):)`)
	quoted     = regexp.MustCompile(`^["'“‘].*["'”’]$`)
)

// parseToken parses role:token. If a template leaves the token empty or unreplaced, the rest of the line is the same in
// every copy of that template, and must not grant access.
func parseToken(line string) (token, error) {
	const generate = "generate a token with: openssl rand -hex 16"
	name, secret, _ := strings.Cut(line, ":")
	granted := role(slices.Index(roleNames, strings.ToLower(strings.TrimSpace(name))))
	secret = strings.TrimSpace(secret)
	switch {
	case strings.ContainsRune(line, 0):
		return token{}, errors.New("the line contains a zero byte: save the file as UTF-8")
	case strings.HasPrefix(secret, "#"):
		return token{}, errors.New("the token is missing, or starts with # as a comment does: " + generate)
	case placeholder.Is(secret):
		return token{}, errors.New("the token is a placeholder that was not replaced: " + generate)
	case granted < scraper || len(secret) < minTokenLength:
		return token{}, fmt.Errorf("want role:token, where role is metrics, read, write or admin, "+
			"and token has at least %d characters", minTokenLength)
	case afterToken.MatchString(secret):
		return token{}, errors.New("put each comment and each token on a line of its own")
	case quoted.MatchString(secret):
		return token{}, errors.New("remove the quotes, which would be part of the token")
	}
	return token{sha256.Sum256([]byte(secret)), granted}, nil
}
