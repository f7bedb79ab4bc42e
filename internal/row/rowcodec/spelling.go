package rowcodec

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/pattern"
	"github.com/typedfold/fold/internal/row/schema"
)

func spell(kind schema.Match, text string) (string, error) {
	switch kind {
	case schema.MatchHost:
		return pattern.CanonicalHost(text)
	case schema.MatchPath:
		return pattern.CanonicalPath(text)
	}
	return text, nil
}

// Canonical returns the one spelling of a host or a path. It returns an invalid one unchanged, and no row has such a key.
func Canonical(kind schema.Match, text string) string {
	if canonical, err := spell(kind, text); err == nil {
		return canonical
	}
	return text
}

// spellingError reports a key whose host or path is invalid, or is not in its canonical spelling.
type spellingError struct {
	error
	key string
}

func (e *spellingError) Unwrap() error { return e.error }

// CheckSpelling returns an error unless text, a variable of key, is valid and canonical. The error for another spelling
// matches keyenc.ErrNotCanonical.
func CheckSpelling(kind schema.Match, key, text string) error {
	switch canonical, err := spell(kind, text); {
	case err != nil:
		return &spellingError{err, key}
	case canonical != text:
		return &spellingError{fmt.Errorf("%q is %w: write %q", text, keyenc.ErrNotCanonical, canonical), key}
	}
	return nil
}

// Spelled reports whether a key variable is a host or a path.
func (c *Table) Spelled() bool { return c.spelled }

// Misspelled returns the first key variable whose field in m is a host or a path in another spelling, or nil.
func (c *Table) Misspelled(m proto.Message) *schema.Var {
	if !c.spelled {
		return nil
	}
	for i := range c.Schema.Vars {
		if _, differs := canonicalField(m, &c.Schema.Vars[i]); differs {
			return &c.Schema.Vars[i]
		}
	}
	return nil
}

// Respell returns m with its key fields in their canonical spelling. The only message that it may change is mutable, which
// may be nil. It copies others as needed. The copies are shallow, because an Edit recognizes messages by their addresses.
func (c *Table) Respell(m, mutable proto.Message) proto.Message {
	if !c.spelled {
		return m
	}
	for i := range c.Schema.Vars {
		v := &c.Schema.Vars[i]
		canonical, differs := canonicalField(m, v)
		if !differs {
			continue
		}
		if m != mutable {
			m = shallowCopy(m.ProtoReflect()).Interface()
			mutable = m
		}
		parent := m.ProtoReflect()
		for _, fd := range v.Path[:len(v.Path)-1] {
			inner := shallowCopy(parent.Get(fd).Message())
			parent.Set(fd, protoreflect.ValueOfMessage(inner))
			parent = inner
		}
		parent.Set(v.Field(), protoreflect.ValueOfString(canonical))
	}
	return m
}

// canonicalField returns the canonical spelling of v's field, and whether m has another.
func canonicalField(m proto.Message, v *schema.Var) (canonical string, differs bool) {
	if v.Spelling == schema.MatchExact || v.KeyOnly() {
		return "", false
	}
	parent := m.ProtoReflect()
	for _, fd := range v.Path[:len(v.Path)-1] {
		parent = parent.Get(fd).Message()
	}
	text := parent.Get(v.Field()).String()
	canonical = Canonical(v.Spelling, text)
	return canonical, canonical != text
}

func shallowCopy(m protoreflect.Message) protoreflect.Message {
	out := m.New()
	for fd, v := range m.Range {
		out.Set(fd, v)
	}
	out.SetUnknown(m.GetUnknown())
	return out
}
