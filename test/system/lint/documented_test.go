package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// parsePackage parses the non-test files of p.
func parsePackage(t *testing.T, p *pkg) (*token.FileSet, []*ast.File) {
	t.Helper()
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil,
			parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	return fset, files
}

var (
	linkPattern = regexp.MustCompile(`\]\(([^)#:\s]+)(#[^)]*)?\)`)
	// genericCallPattern matches the start of a call such as New[string, int](size), which is not a link.
	genericCallPattern = regexp.MustCompile(`\w\[[^]]*\]\(`)
	// namedLinkPattern matches a name before a link, as in "`Queue.Do` in
	// [forward/wait.go](forward/wait.go)".
	namedLinkPattern = regexp.MustCompile("((?:`[A-Za-z.]+`(?:\\s+and\\s+)?)+)\\s+in\\s+\\[[^]]*\\]\\(([^)]+)\\)")
)

// TestDocumentLinks checks that all relative links in the documents resolve, and that a name before a link
// is declared in the linked file or directory.
func TestDocumentLinks(t *testing.T) {
	checked := 0
	err := filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		text, err := os.ReadFile(file)
		for _, m := range linkPattern.FindAllStringSubmatch(genericCallPattern.ReplaceAllString(string(text), ""), -1) {
			checked++
			if _, err := os.Stat(filepath.Join(filepath.Dir(file), m[1])); err != nil {
				t.Errorf("%s links to %s: %v", file, m[1], err)
			}
		}
		for _, m := range namedLinkPattern.FindAllStringSubmatch(string(text), -1) {
			code := readSource(t, filepath.Join(filepath.Dir(file), m[2]))
			for _, name := range regexp.MustCompile("[A-Za-z]+`").FindAllString(m[1], -1) {
				name = strings.TrimSuffix(name, "`")
				declaration := regexp.MustCompile(`(?m)^((func|type)\b.*\b|var )` + name + `\b`)
				if !declaration.MatchString(code) {
					t.Errorf("%s names %s, which is not declared in %s", file, name, m[2])
				}
			}
		}
		return err
	})
	if err != nil || checked < 50 {
		t.Errorf("checked %d links, error %v", checked, err)
	}
}

// TestDocumentAnchors checks that every relative link to a section names one of its document's headings.
func TestDocumentAnchors(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^():#]+\.md)?#([^)]+)\)`)
	checked := 0
	err := filepath.WalkDir(root, func(file string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		text, err := os.ReadFile(file)
		for _, m := range link.FindAllStringSubmatch(string(text), -1) {
			target := file
			checked++
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(file), m[1])
			}
			if !anchorsOf(t, target)[m[2]] {
				t.Errorf("%s links to the missing section %s#%s", file, m[1], m[2])
			}
		}
		return err
	})
	if err != nil || checked < 50 {
		t.Errorf("checked %d links, error %v", checked, err)
	}
}

// anchorsOf returns the anchors of a document's headings.
func anchorsOf(t *testing.T, file string) map[string]bool {
	anchors := make(map[string]bool)
	for line := range strings.Lines(readText(t, file)) {
		if strings.HasPrefix(line, "#") {
			anchors[anchorOf(line)] = true
		}
	}
	return anchors
}

var punctuationPattern = regexp.MustCompile(`[^\pL\pN _-]`)

// anchorOf returns the anchor that GitHub derives from a heading.
func anchorOf(heading string) string {
	words := strings.TrimSpace(punctuationPattern.ReplaceAllString(heading, ""))
	return strings.ReplaceAll(strings.ToLower(words), " ", "-")
}

func readText(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// readSource returns the contents of a Go file, or of all Go files in a directory.
func readSource(t *testing.T, name string) string {
	files := []string{name}
	if filepath.Ext(name) != ".go" {
		files, _ = filepath.Glob(filepath.Join(name, "*.go"))
	}
	var text strings.Builder
	for _, file := range files {
		text.WriteString(readText(t, file))
	}
	return text.String()
}
