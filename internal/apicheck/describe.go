package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
)

// unpromised lists the packages whose comments say that they carry no compatibility promise. Their
// signatures have internal types, so programs cannot use them.
var unpromised = []string{
	"github.com/inelpandzic/imdgo/eviction",
	"github.com/inelpandzic/imdgo/forward",
	"github.com/inelpandzic/imdgo/fsm",
	"github.com/inelpandzic/imdgo/snapshot",
}

// describe returns the sorted lines of the API of all packages that other modules can import.
func describe(dir string) ([]string, error) {
	listed, err := run(dir, "go", "list", "-f", `{{if and (ne .Name "main") .GoFiles}}{{.ImportPath}}{{end}}`, "./...")
	if err != nil {
		return nil, err
	}
	public := slices.DeleteFunc(lines(listed), func(path string) bool {
		return slices.Contains(strings.Split(path, "/"), "internal") || slices.Contains(unpromised, path)
	})
	listed, err = run(dir, "go", append([]string{"list", "-export", "-f", "{{.Export}}"}, public...)...)
	if err != nil {
		return nil, err
	}
	var all []string
	for i, compiled := range lines(listed) {
		open := func(string) (io.ReadCloser, error) { return os.Open(compiled) }
		pkg, err := importer.ForCompiler(token.NewFileSet(), "gc", open).Import(public[i])
		if err != nil {
			return nil, fmt.Errorf("reading the types of %s: %w", public[i], err)
		}
		d := description{pkg: pkg}
		for _, name := range pkg.Scope().Names() {
			if token.IsExported(name) {
				d.object(pkg.Scope().Lookup(name))
			}
		}
		all = append(all, d.lines...)
	}
	slices.Sort(all)
	return all, nil
}

// description collects the lines of one package. A change that can break a program removes a line,
// and any other change only adds lines.
type description struct {
	pkg   *types.Package
	lines []string
}

func (d *description) add(format string, args ...any) {
	d.lines = append(d.lines, d.pkg.Path()+": "+fmt.Sprintf(format, args...))
}

func (d *description) object(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		d.add("const %s %s = %s", o.Name(), d.text(o.Type()), o.Val().ExactString())
	case *types.Var:
		d.add("var %s %s", o.Name(), d.text(o.Type()))
	case *types.Func:
		d.add("func %s%s%s", o.Name(), d.parameters(o.Signature().TypeParams()), d.signature(o))
	case *types.TypeName:
		if named, ok := o.Type().(*types.Named); ok {
			d.named(o.Name(), named)
		} else {
			d.add("type %s = %s", o.Name(), d.text(types.Unalias(o.Type())))
		}
	}
}

func (d *description) named(name string, t *types.Named) {
	declared := "type " + name + d.parameters(t.TypeParams())
	switch u := t.Underlying().(type) {
	case *types.Struct:
		d.add("%s struct", declared)
		for field := range u.Fields() {
			if field.Exported() {
				d.add("field %s.%s %s", name, field.Name(), d.text(field.Type()))
			}
		}
		if t.TypeParams().Len() == 0 && types.Comparable(t) && isValue(u) {
			d.add("type %s is comparable", name)
		}
	case *types.Interface:
		d.add("%s %s", declared, d.contract(u))
	default:
		d.add("%s %s", declared, d.text(u))
	}
	// A method of the value has both lines, so a pointer receiver may become a value receiver.
	for receiver, typ := range map[string]types.Type{name: t, "(*" + name + ")": types.NewPointer(t)} {
		for method := range types.NewMethodSet(typ).Methods() {
			if f := method.Obj().(*types.Func); f.Exported() {
				d.add("method %s.%s%s", receiver, f.Name(), d.signature(f))
			}
		}
	}
}

// isValue reports whether programs may compare a struct itself. That is so unless it has only
// hidden fields and among them a pointer, as the handles have that programs use by their address.
func isValue(s *types.Struct) bool {
	fields := slices.Collect(s.Fields())
	return slices.ContainsFunc(fields, (*types.Var).Exported) || !slices.ContainsFunc(fields, func(f *types.Var) bool {
		_, pointer := f.Type().Underlying().(*types.Pointer)
		return pointer
	})
}

// contract describes what a type needs to implement the interface. If the interface has a hidden
// method, no program implements it, so it may get more methods.
func (d *description) contract(t *types.Interface) string {
	if !t.IsMethodSet() {
		return d.text(t)
	}
	var names []string
	for method := range t.Methods() {
		if !method.Exported() {
			return "interface, sealed"
		}
		names = append(names, method.Name())
	}
	return "interface{" + strings.Join(names, "; ") + "}"
}

func (d *description) parameters(list *types.TypeParamList) string {
	var all []string
	for p := range list.TypeParams() {
		all = append(all, p.Obj().Name()+" "+d.text(p.Constraint()))
	}
	if len(all) == 0 {
		return ""
	}
	return "[" + strings.Join(all, ", ") + "]"
}

func (d *description) signature(f *types.Func) string {
	return strings.TrimPrefix(d.text(f.Type()), "func")
}

func (d *description) text(t types.Type) string {
	return types.TypeString(unnamed(t), types.RelativeTo(d.pkg))
}

// unnamed removes the names of parameters from the type of a function, because they may change.
func unnamed(t types.Type) types.Type {
	s, ok := t.(*types.Signature)
	if !ok {
		return t
	}
	strip := func(tuple *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range tuple.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", unnamed(v.Type())))
		}
		return types.NewTuple(vars...)
	}
	return types.NewSignatureType(nil, nil, nil, strip(s.Params()), strip(s.Results()), s.Variadic())
}
