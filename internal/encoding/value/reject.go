package value

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// ErrUnsupported is returned for a type or value that cannot be stored and read back intact.
var ErrUnsupported = errors.New("unsupported value")

// A rejection is a reason why a type cannot be stored.
type rejection struct {
	path       string // "." and a field's name, or "" if the reason concerns the whole type
	reason     string
	unexported reflect.Type // the type of the field, if it is rejected for being unexported
}

func (b *planner) reject(p *Plan, path, reason string) {
	p.rejections = append(p.rejections, rejection{path: path, reason: reason})
	b.rejected = true
}

func (b *planner) rejectUnexported(p *Plan, f reflect.StructField) {
	p.rejections = append(p.rejections, rejection{"." + f.Name, "the field is unexported", f.Type})
	b.rejected = true
}

// firstRejection returns the first rejection of p or its parts. The reason is empty if there is none.
func firstRejection(p *Plan, seen map[*Plan]bool) (path, reason string) {
	if len(p.rejections) > 0 {
		return p.rejections[0].path, p.rejections[0].reason
	}
	if seen[p] {
		return "", ""
	}
	seen[p] = true
	for _, part := range p.parts() {
		path, reason := firstRejection(part.plan, seen)
		if reason != "" {
			return part.path + path, reason
		}
	}
	return "", ""
}

// rejectionError returns the error that lists the rejected fields of p, each with a remedy.
func rejectionError(p *Plan) error {
	named := p
	for named.typ.PkgPath() == "" && named.elem != nil {
		named = named.elem
	}
	r := report{ownPackage: named.typ.PkgPath(), visited: make(map[*Plan]bool)}
	r.visit(p, p.typ.String())
	if named.class == classStruct && !isProtobuf(named.typ) {
		r.lines = append(r.lines, `(to leave out a field of your own, tag it msgpack:"-"; `+
			"one Codec for the whole value covers all fields)")
	}
	r.lines = append(r.lines, "(to cache such values as they are, and share only their invalidation, "+
		"use OpenInvalidationMap)")
	return fmt.Errorf("%w:\n%s", ErrUnsupported, strings.Join(r.lines, "\n"))
}

// A report collects the rejections of a type.
//
// The user cannot change a type of another package, and may be unable to name its parts. Such a type therefore
// takes one line, which suggests a codec for all of it.
type report struct {
	ownPackage string
	visited    map[*Plan]bool
	lines      []string
}

func (r *report) visit(p *Plan, path string) {
	if isLock(p.typ) && len(p.rejections) > 0 {
		r.addLock(path, p.typ)
		return
	}
	pkg := p.typ.PkgPath()
	isForeign := pkg != "" && pkg != r.ownPackage
	if isForeign || isProtobuf(p.typ) {
		inner, reason := firstRejection(p, make(map[*Plan]bool))
		if reason != "" {
			r.add(path+inner, reason, "use "+codecFor(p.typ))
		}
		return
	}
	for _, rejected := range p.rejections {
		switch {
		case rejected.unexported == nil:
			r.add(path+rejected.path, rejected.reason, "use "+codecFor(p.typ))
		case isLock(rejected.unexported):
			r.addLock(path+rejected.path, rejected.unexported)
		default:
			r.add(path+rejected.path, rejected.reason, "export it, or use "+codecFor(p.typ))
		}
	}
	if r.visited[p] {
		return
	}
	r.visited[p] = pkg != "" // every cycle passes through a named type
	for _, part := range p.parts() {
		r.visit(part.plan, path+part.path)
	}
}

func (r *report) add(path, reason, remedy string) {
	r.lines = append(r.lines, fmt.Sprintf("%s: %s; %s", path, reason, remedy))
}

func (r *report) addLock(path string, t reflect.Type) {
	r.add(path, fmt.Sprintf("a %s works only within its process", t), `remove the field, or tag it msgpack:"-"`)
}

// isLock reports whether t is, or points to, a type of package sync that holds no data.
func isLock(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == "sync" && t.Name() != "Map"
}

// codecFor returns the option that lets a map store values of type t.
func codecFor(t reflect.Type) string {
	if isProtobuf(t) {
		return fmt.Sprintf("Codec(proto.Marshal, proto.Unmarshal) for %s", t)
	}
	return fmt.Sprintf("a Codec[*%s]", t)
}

// isProtobuf reports whether t is a message that the protobuf compiler has generated.
func isProtobuf(t reflect.Type) bool {
	message := reflect.TypeFor[interface{ ProtoMessage() }]()
	return reflect.PointerTo(t).Implements(message) && !isPromoted(t, message)
}
