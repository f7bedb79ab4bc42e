package rowtext

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/internal/sys/spell"
)

// Format is a way to print rows.
type Format int

// The formats.
const (
	JSONLines Format = iota
	JSON             // one array
	YAML             // lists under the names of their tables
	YAMLRow          // one document for each row
)

// documentBytes is where a Printer begins another YAML document, to stay within what a Reader accepts.
const documentBytes = 1 << 20

// Printer prints rows. Its output has no control characters but line ends, and tabs in blocks.
type Printer struct {
	// Blocks prints a text of several lines as a YAML block, if it can be one.
	Blocks bool

	w      io.Writer
	format Format
	types  Resolver
	rows   int
	table  string // of the open list
	size   int    // of the open list
	buf    []byte
	// endsInBlock is true if the last newline of the output belongs to a text.
	endsInBlock bool
}

// NewPrinter returns a Printer that writes to w once for each row.
func NewPrinter(w io.Writer, f Format, types Resolver) *Printer {
	return &Printer{w: w, format: f, types: types}
}

// MarkUndo labels the output as an undo file. It must come before the rows, and not in the format JSON.
func (p *Printer) MarkUndo(label string) error {
	n := &node{kind: mapping, kids: []node{textNode(memberUndo, label)}}
	b := appendYAML(nil, n, 0, false)
	if p.format == JSONLines {
		b = append(appendJSON(nil, n), '\n')
	}
	_, err := p.w.Write(b)
	return err
}

// Print prints a row. If its Message has no text form, it prints Key and Raw, provided that those are set.
func (p *Printer) Print(r Row) error {
	members, err := rowMembers(r, p.types)
	if err != nil {
		return err
	}
	table := cmp.Or(r.Name, string(r.Table.Message.Name()))
	if p.format != YAML {
		members = slices.Insert(members, 0, textNode(memberTable, table))
	}
	n, b := &node{kind: mapping, kids: members}, p.buf[:0]
	switch p.format {
	case JSONLines:
		b = append(appendJSON(b, n), '\n')
	case JSON:
		before := ",\n  "
		if p.rows == 0 {
			before = "[\n  "
		}
		b = appendJSON(append(b, before...), n)
	case YAML:
		if table != p.table || p.size > documentBytes {
			b = append(appendYAMLText(p.appendMarker(b), table), ":\n"...)
			p.table, p.size = table, 0
		}
		b = p.appendRow(append(b, "  - "...), n, 4)
	case YAMLRow:
		b = p.appendRow(p.appendMarker(b), n, 0)
	}
	p.buf, p.rows, p.size = b, p.rows+1, p.size+len(b)
	_, err = p.w.Write(b)
	return err
}

// appendRow appends a row as YAML. It uses no blocks if the document might then have more lines than a Reader accepts.
func (p *Printer) appendRow(b []byte, n *node, indent int) []byte {
	last := n
	for len(last.kids) > 0 {
		last = &last.kids[len(last.kids)-1]
	}
	p.endsInBlock = p.Blocks && last.kind == quoted && fitsBlock(last.text) && strings.HasSuffix(last.text, "\n")

	out := appendYAML(b, n, indent, p.Blocks)
	if p.Blocks && bytes.Count(out, []byte("\n"))+bytes.Count(out, []byte(",")) > maxValues-documentBytes {
		return appendYAML(b, n, indent, false)
	}
	return out
}

func (p *Printer) appendMarker(b []byte) []byte {
	if p.rows == 0 {
		return b
	}
	return append(b, "---\n"...)
}

// Close ends the output. It does not close the writer.
func (p *Printer) Close() error {
	if p.endsInBlock { // a shell removes the last newline of a command's output
		_, err := io.WriteString(p.w, "# end\n")
		return err
	}
	if p.format != JSON {
		return nil
	}
	end := "\n]\n"
	if p.rows == 0 {
		end = "[]\n"
	}
	_, err := io.WriteString(p.w, end)
	return err
}

func textNode(name, text string) node { return node{kind: quoted, name: name, text: text} }

// messageMembers returns the fields of m that are set. Every message that is shown passes through here.
func messageMembers(m proto.Message, types Resolver) ([]node, error) {
	b, err := protojson.MarshalOptions{UseProtoNames: true, AllowPartial: true, Resolver: types}.Marshal(m)
	if err != nil {
		return nil, err
	}
	p := jsonParser{text: string(b)}
	n, bad := p.value(2) // the depth of a row in a list under its table
	if bad != nil {
		return nil, errors.New(bad.reason)
	}
	if mayHaveHex(p.text) {
		markBase64(m, types, &n)
	}
	return n.kids, nil
}

// ShownJSON returns a message as compact JSON, with its secrets.
func ShownJSON(m proto.Message) ([]byte, error) {
	spaced, err := protojson.MarshalOptions{UseProtoNames: true, AllowPartial: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	if p := (jsonParser{text: string(spaced)}); mayHaveHex(p.text) {
		if n, bad := p.value(0); bad == nil && markBase64(m, nil, &n) {
			return appendJSON(nil, &n), nil
		}
	}
	var compact bytes.Buffer // protojson varies its white space
	err = json.Compact(&compact, spaced)
	return compact.Bytes(), err
}

// mayHaveHex reports whether a string in a JSON text may look like hex.
func mayHaveHex(text string) bool {
	for part := range strings.SplitSeq(text, `"`) {
		if len(part)%4 == 0 && spell.LooksLikeHex(part) { // base64 is printed with padding
			return true
		}
	}
	return false
}

// markBase64 puts the prefix before the bytes in n that a Reader would refuse as hex. n is the JSON form of m. It reports
// whether there were any.
func markBase64(m proto.Message, types Resolver, n *node) bool {
	return place{types: cmp.Or[Resolver](types, protoregistry.GlobalTypes), md: m.ProtoReflect().Descriptor()}.markBase64(n)
}

func (p place) markBase64(n *node) (marked bool) {
	if p.bytes && n.kind == quoted && spell.LooksLikeHex(n.text) {
		n.text = spell.Base64Prefix + n.text
		return true
	}
	for i := range n.kids {
		marked = p.below(n, &n.kids[i]).markBase64(&n.kids[i]) || marked
	}
	return marked
}

// rowMembers returns the members of a row without its table. The key variables come first.
func rowMembers(r Row, types Resolver) (members []node, err error) {
	var fields []node
	if r.Message != nil {
		if r.Hide {
			fields, err = hiddenMembers(r.Table, r.Message, types)
		} else {
			fields, err = messageMembers(r.Message, types)
		}
		if err != nil {
			if r.Key == "" || r.Raw == nil {
				return nil, fmt.Errorf("print %s: %w", r.Table.Message.Name(), err)
			}
			r.Message, r.Error = nil, cmp.Or(r.Error, err.Error())
		}
	}
	for i := range r.Table.Vars {
		v := &r.Table.Vars[i]
		text, given := r.Vars[v.Name]
		at := slices.IndexFunc(fields, func(n node) bool { return n.name == v.Name })
		switch {
		case given && (v.KeyOnly() || r.Message == nil):
			members = append(members, textNode(v.Name, text))
		case at >= 0:
			members = append(members, fields[at])
			fields = slices.Delete(fields, at, at+1)
		case r.Message != nil && mustBeGiven(v):
			members = append(members, textNode(v.Name, ""))
		}
	}
	add := func(name, text string) {
		if text != "" {
			members = append(members, textNode(name, text))
		}
	}
	if r.Message == nil && len(members) < len(r.Table.Vars) {
		add(memberKey, r.Key)
	}
	members = append(members, fields...)
	if r.Delete {
		members = append(members, node{kind: literal, name: memberDelete, text: "true"})
	} else if r.Message == nil {
		members = append(members, textNode(memberRaw, r.rawText()))
		add(memberContentType, r.ContentType)
	}
	if r.TTL < 0 {
		add(memberTTL, ttlNever)
	} else if r.TTL > 0 || r.NoTTL {
		add(memberTTL, (r.TTL + time.Second - 1).Truncate(time.Second).String())
	}
	if !r.Expires.IsZero() {
		add(memberExpires, r.Expires.UTC().Format(time.RFC3339Nano))
	}
	add(memberApplied, r.Applied)
	add(memberError, r.Error)
	if r.Revision != 0 {
		add(memberRevision, strconv.FormatUint(r.Revision, 10))
	}
	return members, nil
}

func (row Row) rawText() string {
	if row.Hide {
		return secret.Placeholder
	}
	return spell.FormatBytes(row.Raw)
}

func appendJSON(b []byte, n *node) []byte {
	switch {
	case n.kind == null:
		return append(b, "null"...)
	case n.kind == literal:
		return append(b, n.text...)
	case n.kind == plain && isLiteral(jsonSpelling(n.text)):
		return append(b, jsonSpelling(n.text)...)
	case n.scalar():
		return appendQuoted(b, n.text)
	}
	brackets := "[]"
	if n.kind == mapping {
		brackets = "{}"
	}
	b = append(b, brackets[0])
	for i := range n.kids {
		if i > 0 {
			b = append(b, ',')
		}
		if n.kind == mapping {
			b = append(appendQuoted(b, n.kids[i].name), ':')
		}
		b = appendJSON(b, &n.kids[i])
	}
	return append(b, brackets[1])
}

// appendQuoted appends a string that JSON and YAML read alike.
func appendQuoted(b []byte, text string) []byte {
	b = append(b, '"')
	for _, c := range text {
		switch {
		case c == '"' || c == '\\':
			b = append(b, '\\', byte(c))
		case c == '\n':
			b = append(b, `\n`...)
		case c <= 0xffff && !unicode.IsPrint(c):
			b = fmt.Appendf(b, `\u%04x`, c)
		default:
			b = append(b, string(c)...)
		}
	}
	return append(b, '"')
}

// maxSimpleName is below the length from which YAML needs a "?" before a name.
const maxSimpleName = 1000

// appendYAML appends n and a line end. The output is at the column indent already.
func appendYAML(b []byte, n *node, indent int, blocks bool) []byte {
	if n.kind == quoted && blocks && fitsBlock(n.text) {
		return appendBlock(b, n.text, indent)
	}
	if n.kind == quoted {
		return append(appendYAMLText(b, n.text), '\n')
	}
	if n.kind == literal {
		return append(append(b, yamlLiteral(n.text)...), '\n')
	}
	if len(n.kids) == 0 {
		return append(appendJSON(b, n), '\n')
	}
	margin := strings.Repeat(" ", indent)
	for i := range n.kids {
		kid := &n.kids[i]
		if i > 0 {
			b = append(b, margin...)
		}
		switch name := appendYAMLText(nil, kid.name); {
		case n.kind == list:
			b = append(b, "- "...)
		case len(name) > maxSimpleName:
			b = fmt.Appendf(b, "? %s\n%s: ", name, margin)
		case len(kid.kids) > 0:
			b = fmt.Appendf(b, "%s:\n%s  ", name, margin)
		default:
			b = append(append(b, name...), ": "...)
		}
		b = appendYAML(b, kid, indent+2, blocks)
	}
	return b
}

// yamlLiteral returns a JSON literal as every version of YAML reads it. YAML 1.1 takes 1e-7 for text, but not 1.0e-7.
func yamlLiteral(text string) string {
	mantissa, exponent, found := strings.Cut(text, "e")
	if found && isDigits(strings.TrimPrefix(mantissa, "-")) {
		return mantissa + ".0e" + exponent
	}
	return text
}

// appendYAMLText appends a string, in quotes unless every version of YAML reads it as text.
func appendYAMLText(b []byte, text string) []byte {
	switch strings.ToLower(text) {
	case "", "null", "true", "false", "yes", "no", "on", "off", "y", "n":
		return appendQuoted(b, text)
	}
	isAddress := strings.Count(text, ".") == 3 // a number or a time has at most one dot
	for i, c := range text {
		switch {
		case unicode.IsLetter(c) || c == '/' || c == '$':
		case c >= '0' && c <= '9' && (i > 0 || isAddress):
		case i > 0 && strings.ContainsRune("._-+=@", c):
		case i > 0 && c == ':' && i < len(text)-1:
		default:
			return appendQuoted(b, text)
		}
	}
	return append(b, text...)
}
