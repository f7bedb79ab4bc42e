package runtime

import (
	"errors"
	"reflect"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// CanonicalHost returns the spelling that a KEY_TYPE_HOST has in keys, or s if it is invalid. It is for generated code.
func CanonicalHost(s string) string { return rowcodec.Canonical(schema.MatchHost, s) }

// CanonicalPath returns the spelling that a KEY_TYPE_PATH has in keys, or s if it is invalid. It is for generated code.
func CanonicalPath(s string) string { return rowcodec.Canonical(schema.MatchPath, s) }

// Host checks that s, which was just read, is a host in its canonical spelling. It returns s.
func (r *KeyReader) Host(field, s string) string { return r.spelled(schema.MatchHost, field, s) }

// Path checks that s, which was just read, is a path in its canonical spelling. It returns s.
func (r *KeyReader) Path(field, s string) string { return r.spelled(schema.MatchPath, field, s) }

func (r *KeyReader) spelled(kind schema.Match, field, s string) string {
	if err := rowcodec.CheckSpelling(kind, r.key, s); err != nil {
		r.fail(field, err)
	}
	return s
}

// respellKey converts the hosts and paths of *k to their canonical spelling, and reports whether that changed it. It does not
// allocate for a canonical key. Neither k nor its strings escape, so a caller of Peek can keep them on its stack.
func (c *codec) respellKey(k anyKey) bool { return c.Spelled() && respellFields(c.Schema.Vars, k) }

func respellFields(vars []schema.Var, k anyKey) (changed bool) {
	key := reflect.ValueOf(k).Elem()
	if key.Kind() != reflect.Struct || key.NumField() != len(vars) { // not generated, as the encoded keys of the fold command
		return false
	}
	buf := getKeyBuffer()
	defer keyBuffers.Put(buf)
	for i := range vars {
		if vars[i].Spelling == schema.MatchExact {
			continue
		}
		field := key.Field(i)
		buf.b = append(buf.b[:0], field.String()...) // Canonical's argument escapes
		text := rowcodec.AsString(buf.b)
		if canonical := rowcodec.Canonical(vars[i].Spelling, text); canonical != text {
			field.SetString(strings.Clone(canonical))
			changed = true
		}
	}
	buf.b = buf.b[:0]
	return changed
}

// sameKey reports whether a and b are the key of one row, in any spelling.
func (d *desc) sameKey(a, b anyKey) bool {
	if d.equalKeys(a, b) {
		return true
	}
	textA, errA := d.appendKey(nil, a)
	textB, errB := d.appendKey(nil, b)
	return errA == nil && errB == nil && string(textA) == string(textB)
}

// checkSpelledKey refuses to write at a key with an invalid host or path. Such a key can be read and deleted.
func (c *codec) checkSpelledKey(k anyKey) error {
	if !c.Spelled() {
		return nil
	}
	key, err := c.encodeKey(k)
	if err != nil {
		return err
	}
	if err := c.parseKey(key, nil); err != nil {
		return c.reject(&kv.Update{Key: key}, KeySegment, err)
	}
	return nil
}

var errFieldSpelling = errors.New("the value must spell the field as the key does")

// checkFieldSpelling returns a *Rejection if a stored value has a key field in another spelling. keyOf does not show that.
func (c *codec) checkFieldSpelling(m proto.Message) error {
	if v := c.Misspelled(m); v != nil {
		return &Rejection{Code: KeyValueMismatch, Field: v.Name, Err: errFieldSpelling}
	}
	return nil
}
