package index

import (
	"cmp"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/pattern"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/wire"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Patterns returns the indexes of a table that find the longest match, or nil if it has none. The result is for checks of
// patterns.
func Patterns(c *rowcodec.Table) *Table {
	x, paths := newTable(c, nil)
	if x.list = slices.DeleteFunc(x.list, func(ix index) bool { return !ix.Longest() }); len(x.list) == 0 {
		return nil
	}
	if c.ReadsProto() && !slices.ContainsFunc(x.list, func(ix index) bool { return ix.elements >= ix.exact }) {
		x.checker, _ = wire.Compile(c.Message.Descriptor(), paths) // without one, values are decoded
	}
	return x
}

// PatternError is what is wrong with a pattern of a row. Its text has nothing of the row.
type PatternError struct {
	Field string
	Err   error
	// OnWriteOnly is true if folds accept the row, and only writers refuse it.
	OnWriteOnly bool
}

func (e *PatternError) Error() string { return e.Err.Error() }

// Check returns the error of the first invalid pattern of a row, or nil. m must have its key fields. x may be nil.
func (x *Table) Check(m proto.Message) *PatternError { return x.firstError(m, checkPattern) }

// CheckDecision checks the patterns of a row that a decision would project. Unlike Check, it refuses a path that looks like a glob or is
// escaped. Folds accept those, because they match literally, and stored rows may rely on that.
func (x *Table) CheckDecision(m proto.Message) *PatternError {
	return cmp.Or(x.Check(m), onWriteOnly(x.firstError(m, checkLiteral)))
}

// CheckWrite checks the patterns of a row that is about to be written. Unlike CheckDecision, it refuses an empty host or range.
func (x *Table) CheckWrite(m proto.Message) *PatternError {
	return cmp.Or(x.CheckDecision(m), onWriteOnly(x.firstError(m, checkEmpty)))
}

// HasWholeMappedRange reports whether a row has the range ::ffff:0:0/96, which is valid but seldom meant. x may be nil.
func (x *Table) HasWholeMappedRange(m proto.Message) bool {
	return x.firstError(m, checkMappedRange) != nil
}

func checkMappedRange(m schema.Match, text string) error {
	if m == schema.MatchCIDR && pattern.IsWholeMappedRange(text) {
		return errors.New(pattern.MappedRangeWarning)
	}
	return nil
}

func onWriteOnly(bad *PatternError) *PatternError {
	if bad != nil {
		bad.OnWriteOnly = true
	}
	return bad
}

// checkPattern accepts an empty text, which every row has that was written before its field was added.
func checkPattern(m schema.Match, text string) error {
	if text == "" {
		return nil
	}
	_, err := appendPattern(make([]byte, 0, 256), m, text)
	return err
}

func checkEmpty(m schema.Match, text string) error {
	if text != "" {
		return nil
	}
	_, err := appendPattern(nil, m, text)
	return err
}

func checkLiteral(m schema.Match, text string) error {
	if m != schema.MatchPath {
		return nil
	}
	return pattern.CheckLiteralPath(text)
}

func (x *Table) firstError(m proto.Message, check func(schema.Match, string) error) *PatternError {
	if x == nil {
		return nil
	}
	source := valueSource{message: m.ProtoReflect()}
	for i := range x.list {
		for _, f := range x.list[i].fields[x.list[i].exact:] {
			f.bound = nil // in this copy: the message has the key's fields
			if err := f.firstError(source, check); err != nil {
				return &PatternError{Field: f.Name, Err: err}
			}
		}
	}
	return nil
}

// firstError checks each pattern that a decoded row has in the field.
func (f *field) firstError(source valueSource, check func(schema.Match, string) error) error {
	checkIn := func(e *element) error {
		if v, ok := f.read("", source, e); ok {
			return check(f.Match, v.text)
		}
		return nil
	}
	if !f.Repeated {
		return checkIn(nil)
	}
	all := f.list.in(source.message)
	all.sortMap()
	for i := range all.len() {
		e := all.at(i)
		if err := checkIn(&e); err != nil {
			return err
		}
	}
	return nil
}

// Passes reports whether the patterns of a put are certainly valid, without decoding it. x may be nil.
func (x *Table) Passes(u *kv.Update, s *rowcodec.Scratch) bool {
	return x == nil || x.passesOnWire(u, s)
}

func (x *Table) passesOnWire(u *kv.Update, s *rowcodec.Scratch) bool {
	if x.checker == nil || !x.codec.IsProto(u.ContentType) {
		return false
	}
	fields, ok := s.Read(x.checker, u.Value)
	if !ok {
		return false
	}
	for i := range x.list {
		for _, f := range x.list[i].fields[x.list[i].exact:] {
			if v, ok := f.read(u.Key, valueSource{fields: fields}, nil); ok && checkPattern(f.Match, v.text) != nil {
				return false
			}
		}
	}
	return true
}

// A table with patterns has one more index mark, which has no entries. It records that the invalid patterns are rejected
// and the exact paths have entries. Earlier releases ensure neither, and remove the marks that they don't know, so the
// mark is also missing after a rollback.
const (
	checkedSpace = "0000000000000000"
	checkedValue = "patterns checked"
)

func checkedMark(t *schema.Table) string { return store.IndexMark(string(t.Message), checkedSpace) }

// rulesPrefix can't begin the name of a message.
const rulesPrefix = "(rules)"

// RulesMark returns the name of the record of the rules that a table's accepted rows have passed. It has the form of an index mark
// so that an earlier release, which would not keep it true, removes it.
func RulesMark(message string) string { return store.IndexMark(rulesPrefix+message, checkedSpace) }

func hasPatterns(t *schema.Table) bool {
	return slices.ContainsFunc(t.Indexes, func(ix schema.Index) bool { return ix.Longest() })
}

// Unchecked reports whether a store may have accepted rows of the table whose patterns are invalid.
func Unchecked(g store.Getter, t *schema.Table) (bool, error) {
	if !hasPatterns(t) {
		return false, nil
	}
	value, err := store.Meta(g, checkedMark(t))
	return string(value) != checkedValue, err
}

// MarkChecked returns the ops after which Unchecked is false. The table's other marks must be removed first.
func MarkChecked(t *schema.Table) []store.Op {
	if !hasPatterns(t) {
		return nil
	}
	return []store.Op{{Key: store.MetaKey(checkedMark(t)), Value: []byte(checkedValue)}}
}
