package fold

import (
	"regexp"
	"strings"

	"github.com/typedfold/fold/runtime/keyenc"
	"github.com/typedfold/fold/runtime/schema"
)

// ESC writes the rare characters ` [ \ ] ^ as _a _0 _1 _2 _3, so some plain names that another client puts, such as my_app
// and node_1, are valid tokens of other strings. Under BIND_MATCH the value exposes that. Where only the key holds the
// variable, a Content-Type header marks the key as one that a Writer encoded.
var (
	snakeCase = regexp.MustCompile(`^[0-9A-Za-y]+(_(a[0-9A-Za-y]*|[0-3][0-9]*))+$`)
	subscript = regexp.MustCompile(`_0[0-9]+_2$`) // items[7]
)

// plainToken returns the first token of key that looks like a plain name, that ESC reads as another string, and that the
// value can't confirm. It returns nil if there is none, or if other escapes show that the key was encoded.
func (c *compiled) plainToken(key string) (v *schema.Var, token string) {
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

// isUnconfirmed reports whether v is an ESC variable that values don't repeat.
func (c *compiled) isUnconfirmed(v *schema.Var) bool {
	return v.Enc == keyenc.EncESC && (v.KeyOnly() || c.fills())
}

// varAt returns the variable of a key's token i, or nil for a literal.
func (c *compiled) varAt(i int) *schema.Var {
	if p := c.table.Pattern[min(i, len(c.table.Pattern)-1)]; p.Var >= 0 {
		return &c.table.Vars[p.Var]
	}
	return nil
}

// contentTypeFor returns the Content-Type header that a writer sends with key, or "" for none.
func (c *compiled) contentTypeFor(key string) string {
	if v, _ := c.plainToken(key); v != nil {
		return contentTypeOf(c.table.Codec)
	}
	return c.codecs.contentType
}
