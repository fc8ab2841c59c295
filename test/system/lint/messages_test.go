package lint

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	valuePackage = module + "/internal/encoding/value"
	rpcPackage   = module + "/internal/transport/rpc"
)

var usesMessagePack = regexp.MustCompile(`value\.(Marshal|Unmarshal)\(|rpc\.Method\[`)

// TestEveryMessageHasAGoldenFile checks that each rpc.Method is passed to golden.Method, and each other type in
// MessagePack to golden.Message. These two require an explicit tag on every field that they can reach.
func TestEveryMessageHasAGoldenFile(t *testing.T) {
	_, ours := listPackages(t)
	found := 0
	for dir, p := range ours {
		if !isLibrary(dir) || p.ImportPath == rpcPackage || !usesMessagePack.MatchString(readFiles(t, p, p.GoFiles)) {
			continue
		}
		tests := readFiles(t, p, p.TestGoFiles)
		methods, messages := messagesOf(t, p)
		for _, name := range methods {
			if !regexp.MustCompile(`golden\.Method\(t, "[\w-]+", ` + name + `\)`).MatchString(tests) {
				t.Errorf("%s: no test passes %s to golden.Method", dir, name)
			}
		}
		for _, name := range messages {
			if !strings.Contains(tests, "golden.Message["+name+"](") {
				t.Errorf("%s: no test passes %s to golden.Message", dir, name)
			}
		}
		found += len(methods) + len(messages)
	}
	if found < 30 {
		t.Errorf("found only %d messages", found)
	}
}

func readFiles(t *testing.T, p *pkg, files []string) string {
	t.Helper()
	var all strings.Builder
	for _, name := range files {
		b, err := os.ReadFile(filepath.Join(p.Dir, name))
		if err != nil {
			t.Fatal(err)
		}
		all.Write(b)
	}
	return all.String()
}

// messagesOf returns the constants of type rpc.Method in a package, and the types that it passes to value.Marshal or
// value.Unmarshal, directly or through a generic function.
func messagesOf(t *testing.T, p *pkg) (methods, messages []string) {
	t.Helper()
	checked, files, info := typeCheck(t, p)
	for id, object := range info.Defs {
		if c, ok := object.(*types.Const); ok && strings.HasPrefix(c.Type().String(), rpcPackage+".Method[") {
			methods = append(methods, id.Name)
		}
	}
	add := func(message types.Type) {
		messages = append(messages, types.TypeString(message, types.RelativeTo(checked)))
	}
	var wrappers []types.Object
	for _, f := range files {
		for _, decl := range f.Decls {
			for n := range ast.Preorder(decl) {
				message := messageIn(n, info)
				if _, isGeneric := message.(*types.TypeParam); isGeneric {
					wrappers = append(wrappers, info.Defs[decl.(*ast.FuncDecl).Name])
				} else if message != nil {
					add(message)
				}
			}
		}
	}
	for id, instance := range info.Instances {
		if slices.Contains(wrappers, info.Uses[id]) {
			add(instance.TypeArgs.At(0))
		}
	}
	slices.Sort(messages)
	return methods, slices.Compact(messages)
}

// messageIn returns the type of the message if n calls value.Marshal or value.Unmarshal, else nil.
func messageIn(n ast.Node, info *types.Info) types.Type {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return nil
	}
	callee, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return nil
	}
	f, ok := info.Uses[callee.Sel].(*types.Func)
	if !ok || f.FullName() != valuePackage+".Marshal" && f.FullName() != valuePackage+".Unmarshal" {
		return nil
	}
	message := info.TypeOf(call.Args[len(call.Args)-1])
	if pointer, ok := message.(*types.Pointer); ok {
		return pointer.Elem()
	}
	return message
}

func typeCheck(t *testing.T, p *pkg) (*types.Package, []*ast.File, *types.Info) {
	t.Helper()
	imports, err := goList(append([]string{"list", "-export", "-json=ImportPath,Export"}, p.Imports...)...)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	info := &types.Info{
		Types:     make(map[ast.Expr]types.TypeAndValue),
		Defs:      make(map[*ast.Ident]types.Object),
		Uses:      make(map[*ast.Ident]types.Object),
		Instances: make(map[*ast.Ident]types.Instance),
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(imports[path].Export) }
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", open)}
	checked, err := config.Check(p.ImportPath, fset, files, info)
	if err != nil {
		t.Fatal(err)
	}
	return checked, files, info
}
