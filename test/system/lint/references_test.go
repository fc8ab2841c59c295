package lint

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A reference is a mention of a document in Go code.
type reference struct {
	path   string
	anchor string // empty if it names no section
}

// referencePattern matches a path or a URL in this repository. A section can precede it as a quoted heading, or follow
// it as an anchor.
var referencePattern = regexp.MustCompile(`(?:"([A-Z][^"]*)" (?:in|of) |^|[ ("])` +
	`(?:https://` + regexp.QuoteMeta(module) + `/blob/main/)?([\w./-]*\w\.md)\b(?:#([\w-]+))?`)

// TestReferencesInCode checks the documents and the sections that comments and strings name.
func TestReferencesInCode(t *testing.T) {
	const self = "references_test.go" // its samples are broken on purpose
	checked := 0
	err := filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".go" || d.Name() == self {
			return err
		}
		for _, r := range referencesIn(t, file) {
			checked++
			if !r.resolves(t, root, filepath.Dir(file)) {
				t.Errorf("%s names the missing %s", file, strings.TrimSuffix(r.path+"#"+r.anchor, "#"))
			}
		}
		return nil
	})
	if err != nil || checked < 50 {
		t.Errorf("checked %d references, error %v", checked, err)
	}
}

// referencesIn returns the references in a Go file.
func referencesIn(t *testing.T, file string) (found []reference) {
	source := readText(t, file)
	if !strings.Contains(source, ".md") { // parsing every file would be slow
		return nil
	}
	f, err := parser.ParseFile(token.NewFileSet(), file, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range proseOf(f) {
		unwrapped := strings.Join(strings.Fields(text), " ")
		for _, m := range referencePattern.FindAllStringSubmatch(unwrapped, -1) {
			found = append(found, reference{m[2], cmp.Or(m[3], anchorOf(m[1]))})
		}
	}
	return found
}

// proseOf returns the comments and the strings of a file. It omits a string that may be one element of a path, because
// only the code knows its directory.
func proseOf(f *ast.File) (texts []string) {
	for _, comment := range f.Comments {
		texts = append(texts, comment.Text())
	}
	for node := range ast.Preorder(f) {
		literal, ok := node.(*ast.BasicLit)
		if ok && literal.Kind == token.STRING && strings.ContainsAny(literal.Value, " /") {
			text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			texts = append(texts, text)
		}
	}
	return texts
}

// resolves reports whether r leads to a document, and to one of its sections if it names any. Its path may start at the
// directory of its file, at the repository, or at the manual.
func (r reference) resolves(t *testing.T, repository, dir string) bool {
	return slices.ContainsFunc([]string{dir, repository, filepath.Join(repository, "docs")}, func(base string) bool {
		document := filepath.Join(base, r.path)
		_, err := os.Stat(document)
		return err == nil && (r.anchor == "" || anchorsOf(t, document)[r.anchor])
	})
}

func TestBrokenReferencesAreFound(t *testing.T) {
	repository := t.TempDir()
	dir := filepath.Join(repository, "p")
	write := func(file, text string) {
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(filepath.Join(repository, "docs", "guide.md"), "# Guide\n\n## Two hosts\n")
	write(filepath.Join(dir, "NOTES.md"), "# Notes\n")
	const url = "https://" + module + "/blob/main/"
	for code, want := range map[string]bool{
		"// See docs/guide.md.":                      true,
		"// See docs/gone.md.":                       false,
		"// See NOTES.md.":                           true,
		"// A rule (gone.md).":                       false,
		"// See docs/guide.md#two-hosts.":            true,
		"// See docs/guide.md#one-host.":             false,
		"// \"Two\n// hosts\" in docs/guide.md.":     true,
		"// \"One\n// host\" in docs/guide.md.":      false,
		"// [a]: " + url + "docs/guide.md#guide":     true,
		"// [a]: " + url + "docs/gone.md":            false,
		`const advice = "retry; see\ndocs/guide.md"`: true,
		`const advice = "retry; see\ndocs/gone.md"`:  false,
	} {
		file := filepath.Join(dir, "p.go")
		write(file, "package p\n\n"+code+"\n")
		found := referencesIn(t, file)
		if len(found) != 1 || found[0].resolves(t, repository, dir) != want {
			t.Errorf("found %q in %q, want one reference for which resolves returns %t", found, code, want)
		}
	}
}
