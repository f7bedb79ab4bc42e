package rowtext

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
)

// Reader reads rows from any number of inputs, and collects their mistakes. It is not safe for concurrent use.
type Reader struct {
	// Find returns the table of a name.
	Find func(name string) (Table, error)
	// Default is the table of rows that name none.
	Default string
	Types   Resolver
	// FS is the file system from which ReadPath reads. If it is nil, ReadPath uses that of the operating system.
	FS fs.FS
	// RefuseStatus makes a status field a mistake, even with a zero value. Undo files are exempt.
	RefuseStatus bool
	// RefuseOmitted makes each key field that a row leaves out a mistake, whatever its type.
	RefuseOmitted bool
	// Each is called for each well-formed row. Its error becomes a mistake at the row, or at the field of a *FieldError.
	// Joined errors become one mistake each.
	Each func(Row) error
	// Encode, if set, is called before Each, for several rows at once but never during Find or Each. It may change the row.
	// Its error is as that of Each, which is then not called.
	Encode func(*Row) error
	// Partial, if set, is called with the well-formed fields of a row that has mistakes or placeholders. Of its errors,
	// those about other fields that the row has are mistakes too. It is called like Encode.
	Partial func(Row) error

	// AcceptEmptyList keeps a file that says "Route: []" out of Empty.
	AcceptEmptyList bool

	// Skipped lists what ReadPath found in folders and did not read, though it may hold rows.
	Skipped []string
	// Empty lists the inputs that held no row.
	Empty []string
	// Undoes lists the labels that Printer.MarkUndo wrote.
	Undoes []string

	mistakes    Mistakes
	pending     []pendingRow
	tables      map[string]Table
	visited     map[string]bool
	ofFS        *fileSystem
	files, rows int
	file        string
	inUndoFile  bool
	hasMapping  bool     // the input has one where a row belongs
	hasFlaw     bool     // the input has a mistake of syntax
	hasEntries  bool     // the input has an entry of a bucket in place of a row
	hadEntries  bool     // this or an earlier input has one
	path        []string // of the current field
	shownSteps  int      // of path, if the rest is inside a secret; otherwise 0
	hasSecrets  bool     // of the current row's table
	leftOut     map[protoreflect.Name]error

	pendingBytes int    // of the YAML that was parsed since the last flush
	pieceBytes   int    // replaces the constant, unless it is 0
	memory       uint64 // that the process may use, or 0 if that is not known
}

// Err returns the *Mistakes so far, or nil.
func (r *Reader) Err() error {
	if r.mistakes.Count == 0 {
		return nil
	}
	return &r.mistakes
}

// Add records a mistake.
func (r *Reader) Add(m Mistake) {
	r.mistakes.Count++
	if len(r.mistakes.List) < maxMistakes {
		m.Field, m.Reason = shorten(m.Field, 200), shorten(m.Reason, 1000)
		r.mistakes.List = append(r.mistakes.List, m)
	}
}

func shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "..."
}

// fail records a mistake of the current field.
func (r *Reader) fail(line int32, format string, args ...any) {
	if len(r.mistakes.List) == maxMistakes {
		r.mistakes.Count++
		return
	}
	shown := r.path[:cmp.Or(r.shownSteps, len(r.path))]
	field := strings.ReplaceAll(strings.Join(shown, "."), ".[", "[")
	r.Add(Mistake{File: r.file, Line: int(line), Field: field, Reason: fmt.Sprintf(format, args...)})
}

func (r *Reader) enter(name string) { r.path = append(r.path, name) }

func (r *Reader) leave() {
	if r.shownSteps == len(r.path) {
		r.shownSteps = 0
	}
	r.path = r.path[:len(r.path)-1]
}

// failAt records a mistake of a member of the current field.
func (r *Reader) failAt(line int32, name, format string, args ...any) {
	r.enter(name)
	r.fail(line, format, args...)
	r.leave()
}

// readJSON reads a text, unless it is YAML. That can begin with a bracket too.
func (r *Reader) readJSON(text string) bool {
	p := jsonParser{text: text, line: 1}
	if !p.more() {
		return true
	}
	start := text[p.at:]
	if start[0] != '{' && start[0] != '[' || strings.Contains(text, "\n---") {
		return false
	}
	n, bad := p.document()
	quotesNames := strings.HasPrefix(strings.TrimLeft(start, "[{ \t\n"), `"`)
	if bad != nil && !bad.limit && !IsJSON(r.file) && !quotesNames {
		return false
	}
	for r.document(n, bad); p.more(); {
		r.document(p.document())
	}
	return true
}

func (r *Reader) document(n node, bad *flaw) {
	switch {
	case bad != nil:
		r.hasFlaw = true
		r.fail(bad.line, "%s", bad.reason)
	case n.kind == list:
		for i := range n.kids {
			r.item(&n.kids[i])
		}
	case n.kind == mapping:
		r.topLevel(n)
	case n.kind != null:
		r.item(&n)
	}
}

// item reads a row, or rows that are listed under the names of their tables.
func (r *Reader) item(n *node) {
	r.hasMapping = r.hasMapping || n.kind == mapping
	if r.hasOnlyNotes(n) {
		return
	}
	if !r.isGroups(n) {
		r.row(n, r.Default, false)
		return
	}
	r.groups(n)
}

// groups reads the rows that are listed under the names of their tables.
func (r *Reader) groups(n *node) {
	for i := range n.kids { // a table may appear twice, as in files that were joined
		group := &n.kids[i]
		if group.name == memberUndo {
			r.Undoes = append(r.Undoes, group.text)
			r.inUndoFile = true
			continue
		}
		if group.kind == null && strings.ContainsAny(group.name, ":= ") { // the name may hold a secret
			r.fail(group.line, "expected a name, a colon, a space and a value")
		} else if _, err := r.find(group.name); err != nil {
			r.fail(group.line, "%v", err)
		} else if group.kind == list {
			if len(group.kids) == 0 && r.AcceptEmptyList {
				r.rows++
			}
			for j := range group.kids {
				r.row(&group.kids[j], group.name, true)
			}
		} else if group.kind != null {
			r.row(group, group.name, true)
		}
	}
}

func (r *Reader) isGroups(n *node) bool {
	if n.kind != mapping || len(n.kids) == 0 || n.member(memberTable) != nil {
		return false
	}
	first := &n.kids[0]
	if first.name == memberUndo {
		return true
	}
	if r.Default == "" {
		return !first.scalar()
	}
	if t, err := r.find(r.Default); err != nil || first.scalar() || r.field(t.Type.Descriptor(), first.name) != nil {
		return false
	}
	_, err := r.find(first.name)
	return err == nil
}

func (r *Reader) find(name string) (Table, error) {
	if t, ok := r.tables[name]; ok {
		return t, nil
	}
	t, err := r.Find(name)
	if err != nil {
		return t, err
	}
	if r.tables == nil {
		r.tables = map[string]Table{}
	}
	r.tables[name] = t
	return t, nil
}

// tableOf returns the table that a row names, or else the given one. A row that is listed under a table can't name another.
func (r *Reader) tableOf(n *node, given string, listed bool) (Table, error) {
	name := given
	if own := n.member(memberTable); own != nil {
		name = own.text
	}
	if name == "" {
		return Table{}, errors.New("the row names no table; list it under the table's name, or add the member " + memberTable)
	}
	t, err := r.find(name)
	if err == nil && listed && t.Schema != r.tables[given].Schema {
		err = fmt.Errorf("a row of %s is listed under %s", name, given)
	}
	return t, err
}

func (r *Reader) row(n *node, table string, listed bool) {
	r.rows++
	if n.kind != mapping {
		r.fail(n.line, "expected a row, which has names with values")
		return
	}
	t, err := r.tableOf(n, table, listed)
	if r.isBucketEntry(n, t) && (err == nil || table == "") {
		r.refuseEntry(n)
		return
	}
	if err != nil {
		r.fail(n.line, "%v", err)
		return
	}
	row := Row{Table: t.Schema, File: r.file, Line: int(n.line), InUndoFile: r.inUndoFile}
	r.pending = append(r.pending, pendingRow{node: n, table: t, row: row})
	if r.Encode == nil || len(r.pending) == batchRows {
		r.flush()
	}
}

// batchRows is how many rows are converted in parallel, unless they come from more than batchBytes of YAML.
const batchRows, batchBytes = 4096, 256 << 10

type pendingRow struct {
	node     *node
	table    Table
	row      Row
	mistakes Mistakes
}

// flush converts the pending rows on all processors, and passes them to Each in order.
func (r *Reader) flush() {
	var wg sync.WaitGroup
	for part := range slices.Chunk(r.pending, 1+len(r.pending)/runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			own := Reader{
				Types: r.Types, RefuseStatus: r.RefuseStatus, RefuseOmitted: r.RefuseOmitted,
				Encode: r.Encode, Partial: r.Partial, file: r.file,
			}
			for i := range part {
				p := &part[i]
				own.convert(p.node, p.table, &p.row)
				p.mistakes, own.mistakes = own.mistakes, Mistakes{}
			}
		})
	}
	wg.Wait()
	for i := range r.pending {
		p := &r.pending[i]
		for _, m := range p.mistakes.List {
			r.Add(m)
		}
		r.mistakes.Count += p.mistakes.Count - len(p.mistakes.List)
		if p.mistakes.Count == 0 {
			r.report(p.node, p.table.Type.Descriptor(), r.Each(p.row), nil)
		}
	}
	clear(r.pending)
	r.pending, r.pendingBytes = r.pending[:0], 0
}

// convert fills in a row. The Reader must have no mistakes yet.
func (r *Reader) convert(n *node, t Table, row *Row) {
	var few [16]node
	fields := few[:0]
	r.hasSecrets = t.HasSecrets
	r.leftOut = t.LeftOut
	r.refuseRepeats(n)
	for i := range n.kids {
		if !r.special(&n.kids[i], row) && !r.isNoteOf(t, n.kids[i].name) {
			fields = append(fields, n.kids[i])
		}
	}
	m := t.Type.New()
	r.rowFields(n, fields, m, row)
	for _, path := range row.Table.Status {
		given := findVar(n, &schema.Var{Path: path})
		if r.RefuseStatus && !row.InUndoFile && given != nil && given.kind != null {
			names := make([]string, len(path))
			for i, fd := range path {
				names[i] = fd.TextName()
			}
			r.failAt(given.line, strings.Join(names, "."), "it is a status, which a plan does not write; leave it out")
		}
	}
	switch {
	case r.mistakes.Count == 0 && r.Encode != nil:
		r.report(n, m.Descriptor(), r.Encode(row), nil)
		if row.kept != nil && r.Partial != nil && !row.HasError {
			r.report(n, m.Descriptor(), r.Partial(*row), row.kept.incomplete())
		}
	case r.mistakes.Count > 0 && r.Partial != nil && row.Message != nil:
		r.report(n, m.Descriptor(), r.Partial(*row), append(row.kept.incomplete(), r.mistakes.List...))
	}
}

// rowFields reads the key variables and the message of a row.
func (r *Reader) rowFields(n *node, fields []node, m protoreflect.Message, row *Row) {
	hasMessage := !row.Delete && row.Raw == nil
	switch {
	case row.Delete && row.Raw != nil:
		r.fail(n.line, "a row has either %s or %s", memberDelete, memberRaw)
	case hasMessage && (row.Key != "" || row.ContentType != ""):
		r.fail(n.line, "%s and %s are for a row with %s; remove them", memberKey, memberContentType, memberRaw)
	case !row.Expires.IsZero() && row.TTL == 0 && !row.NoTTL:
		r.fail(n.line, "%s does not set a deadline; give the row a lifetime with %s", memberExpires, memberTTL)
	}
	for i := range row.Table.Vars {
		v := &row.Table.Vars[i]
		given := findVar(n, v)
		missing := given == nil || given.kind == null
		switch {
		case !missing && isPlaceholder(given) && slices.ContainsFunc(v.Path, secret.Marked):
			r.failAt(given.line, v.Name, "give the value; it is part of the key")
		case hasMessage && !v.KeyOnly():
			if missing && mustBeGiven(v) {
				r.failAt(n.line, v.Name, "missing; it is part of the key")
			} else if missing && r.RefuseOmitted && !isInsideScalar(n, v) {
				r.failAt(n.line, v.Name, "missing; it is part of the key, so give it even if it is empty, 0 or false")
			} else if missing && v.Field().Kind() != protoreflect.BoolKind {
				row.Omitted = append(row.Omitted, v)
			}
			continue
		case missing && row.Key == "":
			r.failAt(n.line, v.Name, "missing; it is part of the key")
		case missing:
		case !given.scalar():
			r.failAt(given.line, v.Name, "expected a single value")
		case row.Vars == nil:
			row.Vars = map[string]string{v.Name: given.text}
		default:
			row.Vars[v.Name] = given.text
		}
		fields = slices.DeleteFunc(fields, func(f node) bool { return f.name == v.Name })
	}
	if row.Raw != nil && len(fields) > 0 {
		r.failAt(fields[0].line, r.shownName(&fields[0]), "a row with %s has no fields; remove %[1]s to write them", memberRaw)
		return
	}
	if r.hasSecrets {
		fields = rowPlace(row.Table, m.Descriptor(), r.Types).setAside(fields, row)
	}
	r.fields(fields, m)
	if hasMessage {
		row.PlaceholderAsText = hasPlaceholder(fields)
		row.Message = m.Interface()
	}
}

// special reads a member that is not a field, and reports whether n is one.
func (r *Reader) special(n *node, row *Row) bool {
	var err error
	switch n.name {
	case memberError:
		row.HasError = true
		return true
	case memberTable:
		return true
	case memberRevision:
		if row.Revision, err = strconv.ParseUint(n.text, 10, 64); err != nil || row.Revision == 0 {
			err = errors.New("expected a positive whole number")
		}
	case memberDelete:
		row.Delete, err = parseBool(n.text)
	case memberTTL:
		row.TTL, err = parseTTL(n.text)
		row.NoTTL = row.TTL == 0
	case memberExpires:
		if row.Expires, err = time.Parse(time.RFC3339, n.text); err != nil {
			err = errors.New("expected a time as fold get prints it; to set a lifetime, use $ttl")
		}
	case memberApplied:
		row.Applied = n.text
		if !row.InUndoFile {
			err = errors.New("allowed only in an undo file; remove it")
		}
	case memberKey:
		row.Key = n.text
	case memberContentType:
		row.ContentType = n.text
	case memberRaw:
		if isPlaceholder(n) {
			row.Raw, row.Keeps = []byte{}, true
			return true
		}
		row.Raw, err = parseBytes(n.text)
	default:
		return false
	}
	if !n.scalar() {
		err = errNotScalar
	}
	if err != nil {
		r.failAt(n.line, n.name, "%v", err)
	}
	return true
}

// report records the errors of a row. With known mistakes, it leaves out the errors that may follow from those.
func (r *Reader) report(row *node, md protoreflect.MessageDescriptor, err error, known []Mistake) {
	if err == nil {
		return
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			r.report(row, md, one, known)
		}
		return
	}
	at, field := row, ""
	if e, ok := errors.AsType[*FieldError](err); ok {
		at, field, err = r.locate(row, md, e.Field), e.Field, e.Err
	}
	sameField := func(m Mistake) bool { return r.field(md, firstStep(m.Field)) == r.field(md, firstStep(field)) }
	if known == nil || at != row && !slices.ContainsFunc(known, sameField) {
		r.failAt(at.line, field, "%v", err)
	}
}

func firstStep(path string) string { return path[:strings.IndexAny(path+".", ".[")] }

// locate returns the innermost node on a path such as a.b[2].c.
func (r *Reader) locate(n *node, md protoreflect.MessageDescriptor, path string) *node {
	for step := range strings.FieldsFuncSeq(path, func(c rune) bool { return strings.ContainsRune(`.[]"`, c) }) {
		next := n.member(step)
		if i, err := strconv.Atoi(step); err == nil && n.kind == list && i >= 0 && i < len(n.kids) {
			next = &n.kids[i]
		} else if md != nil && r.field(md, step) != nil {
			fd := r.field(md, step)
			next, md = n.memberOf(fd), fd.Message()
		}
		if next == nil {
			break
		}
		n = next
	}
	return n
}
