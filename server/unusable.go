package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/textin"
)

// stillGranted returns what a file with a mistake leaves of the grants of the last valid one. It never adds a token or
// a permission. If a grant in text is valid by itself, it limits the permissions of its token. Any other token keeps
// its permissions while it stands somewhere outside a comment.
func stillGranted(previous []Grant, text []byte) (left []Grant) {
	readable, rest := readableGrants(withoutCommentsAndStrayCommas(text))
	for _, g := range previous {
		if mentions(rest, g.Token) {
			left = append(left, g)
		} else if now, ok := readable[g.Token]; ok {
			left = append(left, g.limitedTo(now))
		}
	}
	return left
}

// isUnfinished reports whether text is the beginning of a JSON value, as a file is while a tool writes it.
func isUnfinished(text []byte) bool {
	err := json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage))
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// jsonString ends with its line, so that a missing quote spoils no other line.
const jsonString = `"(?:[^"\\\n]|\\.)*"`

var (
	quoted = regexp.MustCompile(jsonString)
	// A comment must begin its line or follow a space or a comma, since a token that has lost a quote may contain //.
	quotedOrComment    = regexp.MustCompile(jsonString + `|(?m:^|[ \t,])(?://.*|#.*|/\*(?s:.*?)\*/)`)
	quotedOrStrayComma = regexp.MustCompile(jsonString + `|,[\s,]*[\]},]|[\[{][\s,]*,`)
)

func withoutCommentsAndStrayCommas(text []byte) []byte {
	text = quotedOrComment.ReplaceAllFunc(text, func(found []byte) []byte {
		if found[0] == '"' {
			return found
		}
		if found[0] == ',' {
			return found[:1]
		}
		return nil
	})
	return quotedOrStrayComma.ReplaceAllFunc(text, func(found []byte) []byte {
		switch found[0] {
		case '"':
			return found
		case ',':
			return found[len(found)-1:]
		}
		return found[:1]
	})
}

// readableGrants returns the objects of text that are valid grants, by their tokens, and the rest of the text. If two
// have the same token, the later one stays in the rest.
func readableGrants(text []byte) (grants map[string]Grant, rest string) {
	grants = map[string]Grant{}
	var others strings.Builder
	for len(text) > 0 {
		g, size := grantAt(text)
		if _, isRepeated := grants[g.Token]; size > 0 && !isRepeated {
			grants[g.Token], text = g, text[size:]
			continue
		}
		others.WriteByte(text[0])
		text = text[1:]
	}
	return grants, others.String()
}

// grantAt returns the valid grant that text begins with, and its size. The size is 0 if there is none.
func grantAt(text []byte) (g Grant, size int) {
	var object json.RawMessage
	if text[0] != '{' || json.NewDecoder(bytes.NewReader(text)).Decode(&object) != nil {
		return Grant{}, 0
	}
	if (textin.JSON{Secret: true}).Unmarshal(object, &g) != nil || g.Token == "" || g.validate() != nil {
		return Grant{}, 0
	}
	return g, len(object)
}

// mentions reports whether text has the token as a JSON string, or whole but without proper quotes.
func mentions(text, token string) bool {
	if !strings.Contains(text, token) && !strings.Contains(text, `\`) {
		return false
	}
	for _, literal := range quoted.FindAllString(text, -1) {
		var value string
		if json.Unmarshal([]byte(literal), &value) == nil && value == token {
			return true
		}
	}
	const before, after = `(?m:^|["'“”‘’:])\s*`, `\s*(?m:$|["'“”‘’,}\]])`
	pattern, err := regexp.Compile(before + regexp.QuoteMeta(token) + after)
	return err == nil && pattern.MatchString(text)
}

// limitedTo returns g with only the permissions that other has too.
func (g Grant) limitedTo(other Grant) Grant {
	both := map[string][]Verb{}
	for _, pair := range [][2]Grant{{g, other}, {other, g}} {
		second := caller{grant: &grant{Grant: pair[1]}}
		for namespace, list := range pair[0].Namespaces {
			for _, v := range list {
				if second.may(v, namespace) && !slices.Contains(both[namespace], v) {
					both[namespace] = append(both[namespace], v)
				}
			}
		}
	}
	g.Namespaces = both
	return g
}
