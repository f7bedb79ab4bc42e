// Package schema compiles a message's (fold.v1.table) option into a Table, which defines the
// table's keys and their encoding. The generator and the runtime both call Compile, the runtime on
// the linked descriptor, so generated code does not duplicate the schema.
package schema

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/row/keyenc"
)

// Table is the compiled schema of one table. It is immutable, so it may be shared between goroutines.
type Table struct {
	Message protoreflect.FullName
	// GoName is the prefix of generated names: "Route" in RouteKey.
	GoName string
	// Bucket is the logical bucket.
	Bucket string
	// From is the name of the stream that the rows are computed from, or "". Bucket is then StreamBucket(From).
	From string
	// Pattern has one element per segment of the key pattern. The first is a literal, except under KEYS_NATURAL.
	Pattern []Token
	// Vars are the pattern's variables, in the pattern's order. A table without one has a single row.
	Vars []Var

	Codec         foldv1.Codec
	Bind          foldv1.Bind
	OnReject      foldv1.OnReject
	OnAgeOut      foldv1.OnAgeOut
	MaxValueBytes uint32
	Validate      bool
	NoJournal     bool
	// OutlivesTTLs is true if the option says ON_AGE_OUT_KEEP itself. By default, a row goes when its own TTL ends.
	OutlivesTTLs bool
	// AlsoRead lists the codecs accepted besides Codec, in the order in which they are tried.
	AlsoRead []foldv1.Codec
	// Indexes are the secondary indexes, in the option's order. RetiredIndexes are names that none of them may have.
	Indexes        []Index
	RetiredIndexes []string
	// Owner is the field that names a row's session, or nil.
	Owner protoreflect.FieldDescriptor
	// Status has the path from the table's message to each status field.
	Status [][]protoreflect.FieldDescriptor

	descriptor protoreflect.MessageDescriptor
}

// Token is one segment of a key pattern: a literal, or the variable Vars[Var].
type Token struct {
	// Literal is "" for a variable.
	Literal string
	// Var is -1 for a literal.
	Var int
	// Offset is where the segment begins in the pattern's text, in bytes.
	Offset int
}

// Var is one variable of a key pattern.
type Var struct {
	// Name is the variable's name in the pattern, a dotted path for a nested field.
	Name string
	// GoName is the field of the generated key struct.
	GoName string
	// Path leads from the table's message to the field; its last element is the field itself. It is empty for a
	// variable that is in the key only.
	Path []protoreflect.FieldDescriptor
	// Kind is the variable's type: the field's, or KindUUID for a string or bytes field that is declared to hold one.
	// Key structs hold bytes in a string, and enums as their generated Go type. It is KindString for a tail too.
	Kind keyenc.Kind
	// Enc is the effective encoding.
	Enc keyenc.Encoding
	// Tail is true if the variable spans one or more tokens: a string split at slashes, or under VERBATIM at dots.
	Tail bool
	// Presence is true if the field or a parent message can be unset.
	Presence bool
	// ExplicitEnc is true if the schema names Enc, and false if Enc is the default of the type.
	ExplicitEnc bool
	// Spelling is MatchHost or MatchPath for a string that keys hold in one spelling, and otherwise MatchExact.
	Spelling Match
}

// KeyOnly reports whether no field of the message holds the variable.
func (v *Var) KeyOnly() bool { return len(v.Path) == 0 }

// Field returns the variable's field, or nil for a key-only variable.
func (v *Var) Field() protoreflect.FieldDescriptor {
	if v.KeyOnly() {
		return nil
	}
	return v.Path[len(v.Path)-1]
}

// Key returns the key pattern as text.
func (t *Table) Key() string {
	var b strings.Builder
	for i, tok := range t.Pattern {
		if i > 0 {
			b.WriteByte('.')
		}
		if tok.Var < 0 {
			b.WriteString(tok.Literal)
			continue
		}
		v := &t.Vars[tok.Var]
		b.WriteString("{" + v.Name)
		if v.Tail {
			b.WriteString("...")
		}
		b.WriteByte('}')
	}
	return b.String()
}

// KeepsEvictedRows reports whether nodes go on serving a row that a limit has evicted. A session's rows end with it.
func (t *Table) KeepsEvictedRows() bool {
	return t.Owner == nil && t.OnAgeOut != foldv1.OnAgeOut_ON_AGE_OUT_DROP
}

// Singleton reports whether the table has exactly one key.
func (t *Table) Singleton() bool { return len(t.Vars) == 0 }

// HasTail reports whether the pattern ends in a tail variable.
func (t *Table) HasTail() bool { return len(t.Vars) > 0 && t.Vars[len(t.Vars)-1].Tail }

// KeyOnly reports whether some variable is key-only, so that a message does not determine its key.
func (t *Table) KeyOnly() bool {
	return slices.ContainsFunc(t.Vars, func(v Var) bool { return v.KeyOnly() })
}

// Bound reports whether some variable is a field of the message.
func (t *Table) Bound() bool {
	return slices.ContainsFunc(t.Vars, func(v Var) bool { return !v.KeyOnly() })
}

// Ordered reports whether all key encodings are ordered, so that rows sort by their key values.
func (t *Table) Ordered() bool {
	return !slices.ContainsFunc(t.Vars, func(v Var) bool { return !v.Enc.Ordered() })
}

// Prefix returns the literals before the first variable, each with its dot. For a table without
// variables it returns the whole key.
func (t *Table) Prefix() string { return t.LiteralsAfter(-1) }

// LiteralsAfter returns the text between variable v and the next, including dots. If v is -1, it
// returns the text before the first variable.
func (t *Table) LiteralsAfter(v int) string {
	i := 0
	if v >= 0 {
		for i < len(t.Pattern) && t.Pattern[i].Var != v {
			i++
		}
		i++
	}
	var b strings.Builder
	if v >= 0 && i < len(t.Pattern) {
		b.WriteByte('.')
	}
	for ; i < len(t.Pattern) && t.Pattern[i].Var < 0; i++ {
		b.WriteString(t.Pattern[i].Literal)
		if i+1 < len(t.Pattern) {
			b.WriteByte('.')
		}
	}
	return b.String()
}

// Matches reports whether key has the pattern's literals and number of tokens (or more, with a
// tail). It does not check the variables' encodings, and does not allocate.
func (t *Table) Matches(key string) bool {
	for i := range t.Pattern {
		last := i == len(t.Pattern)-1
		tok := key
		if dot := strings.IndexByte(key, '.'); dot >= 0 {
			if last && !(t.Pattern[i].Var >= 0 && t.Vars[t.Pattern[i].Var].Tail) {
				return false
			}
			tok, key = key[:dot], key[dot+1:]
		} else {
			if !last {
				return false
			}
			key = ""
		}
		if tok == "" || t.Pattern[i].Var < 0 && tok != t.Pattern[i].Literal {
			return false
		}
	}
	return true
}

// HasVar reports whether the table's key has a variable of that name.
func (t *Table) HasVar(name string) bool {
	return slices.ContainsFunc(t.Vars, func(v Var) bool { return v.Name == name })
}
