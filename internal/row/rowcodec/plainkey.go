package rowcodec

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// ESC writes the rare characters ` [ \ ] ^ as _a _0 _1 _2 _3, so some plain names that another client puts, such as my_app
// and node_1, are valid tokens of other strings. Under BIND_MATCH the value exposes that. Where only the key holds the
// variable, a Content-Type header marks the key as one that a Writer encoded.
var (
	snakeCase = regexp.MustCompile(`^[0-9A-Za-y]+(_(a[0-9A-Za-y]*|[0-3]([a-f]*[0-9][0-9a-f]*)?))+$`)
	subscript = regexp.MustCompile(`_0[0-9]+_2$`) // items[7]
)

// plainToken returns the first token of key that looks like a plain name, that ESC reads as another string, and that the
// value can't confirm. It returns nil if there is none, or if other escapes show that the key was encoded.
func (c *Table) plainToken(key string) (v *schema.Var, token string) {
	if !c.unconfirmed || strings.IndexByte(key, '_') < 0 {
		return nil, ""
	}
	i := 0
	for text := range strings.SplitSeq(key, ".") {
		at := c.varAt(i)
		i++
		switch {
		case at == nil || at.Enc != keyenc.EncESC:
		case strings.ContainsAny(text, "/=") || strings.Contains(text, "__"):
			return nil, ""
		case v == nil && c.isUnconfirmed(at) && strings.Contains(text, "_") && snakeCase.MatchString(text) && !subscript.MatchString(text):
			v, token = at, text
		}
	}
	return v, token
}

// isUnconfirmed reports whether v is ESC by default only, and values don't repeat it.
func (c *Table) isUnconfirmed(v *schema.Var) bool {
	return v.Enc == keyenc.EncESC && !v.ExplicitEnc && (v.KeyOnly() || c.Fills())
}

// varAt returns the variable of a key's token i, or nil for a literal.
func (c *Table) varAt(i int) *schema.Var {
	if p := c.Schema.Pattern[min(i, len(c.Schema.Pattern)-1)]; p.Var >= 0 {
		return &c.Schema.Vars[p.Var]
	}
	return nil
}

// ContentType returns the Content-Type header that a writer sends with key, or "" for none.
func (c *Table) ContentType(key string) string {
	if v, _ := c.plainToken(key); v != nil {
		return contentTypeOf(c.Schema.Codec)
	}
	return c.codecs.contentType
}

// CheckPlainKey returns an error, with the variable's name, if the key of a put was probably not encoded and would be
// read as another one.
func (c *Table) CheckPlainKey(u *kv.Update) (field string, err error) {
	v, token := c.plainToken(u.Key)
	if v == nil || !c.Schema.Matches(u.Key) || c.codecs.reads(c.codecs.named(u.ContentType)) {
		return "", nil
	}
	return v.Name, fmt.Errorf("%s (if that is meant, declare %s)%s%s",
		readAs(token), partWith(v, keyenc.EncESC), properToken(v, token), otherEncoding(v, token))
}

// WithFixes adds the possible fixes to the error of parsing a variable. They go into its text, which is all that is stored.
func (c *Table) WithFixes(field string, err error) error {
	if spelling, ok := errors.AsType[*spellingError](err); ok {
		return fmt.Errorf("%w; to remove this row, run: fold delete %s --key %s", err, c.Schema.Message, spelling.key)
	}
	var bad *keyenc.TokenError
	for i := range c.Schema.Vars {
		if v := &c.Schema.Vars[i]; v.Name == field && errors.As(err, &bad) {
			return fmt.Errorf("%w%s%s", err, properToken(v, bad.Token), otherEncoding(v, bad.Token))
		}
	}
	return err
}

// Mismatch returns the error for a value at key whose fields give the key own, and the first variable that differs.
func (c *Table) Mismatch(key, own string) (field string, err error) {
	err = fmt.Errorf("the value belongs to key %q", own)
	want := strings.Split(key, ".")
	for i, token := range strings.Split(own, ".") {
		if i < len(want) && token == want[i] {
			continue
		}
		v := c.varAt(i)
		if v == nil {
			break
		}
		if i < len(want) && v.Enc == keyenc.EncESC && string(keyenc.AppendESC(nil, want[i])) == token { // the key was not escaped
			err = fmt.Errorf("%w; %s%s", err, readAs(want[i]), otherEncoding(v, want[i]))
		} else if i < len(want) && v.Tail && v.Enc == keyenc.EncESC && string(keyenc.AppendESC(nil, strings.Join(want[i:], "."))) == token {
			err = fmt.Errorf("%w; ESC reads the dots of a tail as slashes%s", err, otherEncoding(v, want[i]))
		}
		return v.Name, err
	}
	return "", err
}

// readAs describes a valid ESC token.
func readAs(token string) string {
	value, _ := keyenc.ParseESC(token)
	return fmt.Sprintf("ESC reads token %q as %q", token, value)
}

// properToken returns a clause that says how v's encoding writes the value that text spells, or "".
func properToken(v *schema.Var, text string) string {
	var candidates []string
	n, err := strconv.ParseInt(text, 10, 64)
	switch {
	case v.Enc == keyenc.EncVerbatim: // has no other spelling
	case v.Tail:
		candidates = []string{string(keyenc.AppendTail(nil, text))}
	case v.Enc == keyenc.EncESC:
		candidates = []string{string(keyenc.AppendESC(nil, text))}
	case v.Enc == keyenc.EncInt && err == nil:
		signed := string(keyenc.AppendInt(nil, n))
		candidates = []string{signed, strings.TrimPrefix(signed, "p")}
	case v.Enc == keyenc.EncDecimal && err == nil:
		candidates = []string{strconv.FormatInt(n, 10)}
	case v.Enc == keyenc.EncBool:
		candidates = []string{map[string]string{"false": "0", "true": "1"}[strings.ToLower(text)]}
	default:
		candidates = []string{strings.ToUpper(text), strings.ToLower(text)}
	}
	for _, token := range candidates {
		if keyenc.InImage(v.Enc, v.Kind, token) {
			return fmt.Sprintf("; the value %q has the token %q", text, token)
		}
	}
	return ""
}

// otherEncoding returns a clause that names an encoding for v that takes the token as it is, or "".
func otherEncoding(v *schema.Var, token string) string {
	for _, enc := range []keyenc.Encoding{keyenc.EncVerbatim, keyenc.EncDecimal, keyenc.EncEnumName} {
		takes := keyenc.InImage(enc, v.Kind, token)
		if enc == keyenc.EncEnumName && v.Kind == keyenc.KindEnum {
			_, err := keyenc.ParseEnumName(v.Field().Enum(), token)
			takes = err == nil
		}
		if !takes || enc == v.Enc {
			continue
		}
		option := partWith(v, enc)
		if !v.ExplicitEnc && enc == v.Kind.Natural() && v.Spelling == schema.MatchExact {
			option = "keys: KEYS_NATURAL (for this variable only, " + option + ")"
		}
		return "; if all keys are plain, declare " + option + " and use an empty store"
	}
	if keyenc.IsToken(token) {
		return "; a string with ENCODING_VERBATIM takes the token as it is"
	}
	return ""
}

// partWith returns the option that gives v an encoding.
func partWith(v *schema.Var, enc keyenc.Encoding) string {
	typ := ""
	if v.Spelling != schema.MatchExact {
		typ = " type: KEY_TYPE_" + string(v.Spelling)
	} else if v.KeyOnly() {
		typ = " type: KEY_TYPE_" + strings.ToUpper(v.Kind.String())
	}
	return fmt.Sprintf("part: {name: %q%s enc: ENCODING_%v}", v.Name, typ, enc)
}
