package erase

import (
	"slices"
	"strings"

	"github.com/typedfold/fold/runtime/kv"
)

// A bucket can't name the keys that it no longer has, although nodes may have their values. So the purge of a range of
// keys ends with a range marker, which is the purge marker of a key that spells a subject filter:
//
//	route.acme.*       route.acme._fold=purged.one
//	user.*.token.>     user._fold=purged.one.=token.rest
//
// That key lies under the range's prefix, so it passes the scopes, mirrors and permissions that the range passes. Other
// clients see the purge of a key that had no value.
const (
	markerToken = "_fold=purged"
	anyToken    = "one"
	anyTail     = "rest"
	literalMark = "="
)

// Range is a subject filter with a wildcard, such as route.acme.*.
type Range string

// Prefix returns the text with which all keys of r begin. It is empty or ends in a dot.
func (r Range) Prefix() string {
	if wildcard := strings.IndexAny(string(r), "*>"); wildcard >= 0 {
		return string(r[:wildcard])
	}
	return string(r)
}

// Overlaps reports whether a key of r may begin with prefix.
func (r Range) Overlaps(prefix string) bool {
	own := r.Prefix()
	return strings.HasPrefix(own, prefix) || strings.HasPrefix(prefix, own)
}

// MarkerKey returns the key of the range's marker.
func (r Range) MarkerKey() string {
	prefix := r.Prefix()
	tokens := []string{prefix + markerToken}
	for token := range strings.SplitSeq(string(r[len(prefix):]), ".") {
		switch token {
		case "*":
			tokens = append(tokens, anyToken)
		case ">":
			tokens = append(tokens, anyTail)
		default:
			tokens = append(tokens, literalMark+token)
		}
	}
	return strings.Join(tokens, ".")
}

// RangeOf returns the range whose earlier values an update erases, if that is a range marker.
func RangeOf(u *kv.Update) (Range, bool) {
	if u.Op != kv.OpPurge || u.Reason != kv.ReasonUser {
		return "", false
	}
	return RangeOfKey(u.Key)
}

// RangeOfKey is the inverse of Range.MarkerKey.
func RangeOfKey(key string) (Range, bool) {
	if !strings.Contains(key, markerToken) {
		return "", false
	}
	tokens := strings.Split(key, ".")
	at := slices.Index(tokens, markerToken)
	if at < 0 {
		return "", false
	}

	tokens = slices.Delete(tokens, at, at+1)
	for i := at; i < len(tokens); i++ {
		switch token := tokens[i]; {
		case token == anyToken:
			tokens[i] = "*"
		case token == anyTail && i == len(tokens)-1:
			tokens[i] = ">"
		default:
			tokens[i] = strings.TrimPrefix(token, literalMark)
		}
	}
	r := Range(strings.Join(tokens, "."))
	return r, r.Prefix() != string(r) && r.MarkerKey() == key
}
