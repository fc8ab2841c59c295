// Package bugs provides planted bugs: deliberate defects that test the chaos harness. A search that finds
// no violation is meaningful only if the same search finds these bugs.
//
// Each bug is a patch in bugs.txt that is applied as a build overlay, so it leaves no trace in imdgo's
// source.
package bugs

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Bug is a planted bug.
type Bug struct {
	Name string
	// Place is the kind of cluster to search in, as in the -place flag. Some bugs need a paused process or
	// a real disk.
	Place string
	// Text completes the sentence "With this bug, …".
	Text string
	// Seed is the random seed that last found the bug, or 0 if there is none.
	Seed uint64
	// Workloads and Faults narrow the search, like the flags of the same names. They may be empty.
	Workloads, Faults string

	patches []*patch
}

// patch replaces a fragment of code. It names a package instead of a file, so it still applies if the code moves
// to another file of that package.
type patch struct {
	dir                   string   // package directory, relative to the repository root
	original, replacement []string // the lines to find, and those to substitute
}

//go:embed bugs.txt
var list string

// All lists the planted bugs.
var All = mustParse(list)

func mustParse(list string) []Bug {
	all, err := parse(list)
	if err != nil {
		panic(err)
	}
	return all
}

// parse parses the contents of bugs.txt.
func parse(list string) (all []Bug, err error) {
	for i, line := range strings.Split(list, "\n") {
		word, rest, _ := strings.Cut(strings.TrimSuffix(line, "\r"), " ")
		switch {
		case word == "" || word == "#":
		case word == "bug":
			head, text, _ := strings.Cut(rest, ": ")
			name, place, _ := strings.Cut(head, " ")
			all = append(all, Bug{Name: name, Place: place, Text: text})
		case len(all) == 0:
			err = errors.New("no bug has started")
		default:
			err = all[len(all)-1].parseLine(word, rest)
		}
		if err != nil {
			return nil, fmt.Errorf("bugs.txt:%d: %w", i+1, err)
		}
	}
	return all, nil
}

// parseLine adds a line to the bug. word is its first word.
func (b *Bug) parseLine(word, rest string) error {
	switch word {
	case "seed":
		seed, err := strconv.ParseUint(rest, 10, 64)
		if err != nil || seed == 0 {
			return fmt.Errorf("seed %q is not a positive number", rest)
		}
		b.Seed = seed
	case "with":
		b.Workloads, b.Faults, _ = strings.Cut(rest, ": ")
	case "in":
		b.patches = append(b.patches, &patch{dir: rest})
	case "-", "+":
		if len(b.patches) == 0 {
			return errors.New("no patch has started")
		}
		p := b.patches[len(b.patches)-1]
		if word == "-" {
			p.original = append(p.original, rest)
		} else {
			p.replacement = append(p.replacement, rest)
		}
	default:
		return fmt.Errorf("unknown keyword %q", word)
	}
	return nil
}

// Find returns the planted bug with the given name.
func Find(name string) (Bug, error) {
	i := slices.IndexFunc(All, func(b Bug) bool { return b.Name == name })
	if i < 0 {
		return Bug{}, fmt.Errorf("bug %q is not in bugs.txt", name)
	}
	return All[i], nil
}

// Overlay writes patched copies of the files below root to dir, and returns the file to pass to go build
// -overlay.
func Overlay(name, root, dir string) (file string, err error) {
	b, err := Find(name)
	if err != nil {
		return "", err
	}
	sources, err := b.plant(root)
	if err != nil {
		return "", err
	}
	copies := map[string]string{}
	for path, source := range sources {
		copies[path] = filepath.Join(dir, fmt.Sprintf("%s-%d.go", name, len(copies)))
		if err := os.WriteFile(copies[path], []byte(source), 0o644); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	file = filepath.Join(dir, name+".json")
	return file, os.WriteFile(file, overlay, 0o644)
}

// plant returns the contents of the patched files, by path.
func (b Bug) plant(root string) (map[string]string, error) {
	changed := map[string]string{}
	for _, p := range b.patches {
		paths, err := filepath.Glob(filepath.Join(root, p.dir, "*.go"))
		if err != nil {
			return nil, err
		}
		original := strings.Join(p.original, "\n")
		count := 0
		for _, path := range paths {
			source, ok := changed[path]
			if !ok && !strings.HasSuffix(path, "_test.go") {
				content, err := os.ReadFile(path)
				if err != nil {
					return nil, err
				}
				source = string(content)
			}
			if n := strings.Count(source, original); n > 0 {
				count += n
				changed[path] = strings.Replace(source, original, strings.Join(p.replacement, "\n"), 1)
			}
		}
		if count != 1 {
			return nil, fmt.Errorf("planting %s: %q occurs %d times in %s, want once; update bugs.txt",
				b.Name, original, count, p.dir)
		}
	}
	return changed, nil
}
