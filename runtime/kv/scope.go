package kv

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Scope selects the keys to watch or list: the whole bucket (the zero value) or a set of prefixes. A prefix need not
// end at a token boundary: the server filters by whole tokens, and Contains does the rest.
type Scope struct {
	prefixes []string // sorted, disjoint, none empty
}

// AllKeys returns the scope of the whole bucket.
func AllKeys() Scope { return Scope{} }

// Prefixes returns the scope of the keys that begin with any of the prefixes. An empty prefix selects the whole bucket.
// A prefix that no key can match is an error, since its listing would show every key as deleted.
func Prefixes(prefixes ...string) (Scope, error) {
	if len(prefixes) == 0 {
		return Scope{}, fmt.Errorf("scope: no prefixes; the zero scope is the whole bucket")
	}
	sorted := slices.Sorted(slices.Values(prefixes))
	if sorted[0] == "" {
		return Scope{}, nil
	}
	var kept []string
	for _, p := range sorted {
		if err := checkPrefix(p); err != nil {
			return Scope{}, err
		}
		if len(kept) > 0 && strings.HasPrefix(p, kept[len(kept)-1]) {
			continue
		}
		kept = append(kept, p)
	}
	return Scope{prefixes: kept}, nil
}

func checkPrefix(p string) error {
	if p[0] == '.' {
		return &KeyError{Key: p, Detail: "a key can't begin with '.', so this prefix matches nothing"}
	}
	if strings.HasPrefix(p, reservedToken+".") {
		return &KeyError{Key: p, Detail: "these keys are reserved for fold, so this prefix matches nothing"}
	}
	for i := range len(p) {
		if !isKeyByte(p[i]) {
			detail := fmt.Sprintf("%q is not allowed in a key, so this prefix matches nothing", runeAt(p, i))
			return &KeyError{Key: p, Detail: detail}
		}
		if p[i] == '.' && i > 0 && p[i-1] == '.' {
			return &KeyError{Key: p, Detail: `a key can't contain "..", so this prefix matches nothing`}
		}
	}
	return nil
}

// IsAll reports whether s is the whole bucket.
func (s Scope) IsAll() bool { return len(s.prefixes) == 0 }

// List returns a sorted copy of the scope's non-overlapping prefixes, or nil for the whole bucket.
func (s Scope) List() []string { return slices.Clone(s.prefixes) }

// Contains reports whether key is in scope.
func (s Scope) Contains(key string) bool {
	if len(s.prefixes) == 0 {
		return true
	}
	i, found := slices.BinarySearch(s.prefixes, key)
	return found || i > 0 && strings.HasPrefix(key, s.prefixes[i-1])
}

// Filters returns sorted subject filters that match at least the scope. They do not overlap, which the server would
// reject. exact is true if they match no other keys.
func (s Scope) Filters() (filters []string, exact bool) {
	if len(s.prefixes) == 0 {
		return []string{">"}, true
	}
	exact = true
	var tokens []string
	for _, p := range s.prefixes {
		whole := p[:strings.LastIndexByte(p, '.')+1]
		if whole == "" {
			return []string{">"}, false
		}
		exact = exact && whole == p
		tokens = append(tokens, whole)
	}
	slices.Sort(tokens) // cutting a prefix back to its tokens can move it before its neighbours
	last := ""
	for _, t := range tokens {
		if last != "" && strings.HasPrefix(t, last) {
			continue
		}
		last = t
		filters = append(filters, t+">")
	}
	return filters, exact
}

// allText can't be a prefix of a key.
const allText = ">"

// String returns ">" for the whole bucket, and otherwise the prefixes joined by ",".
func (s Scope) String() string {
	if s.IsAll() {
		return allText
	}
	return strings.Join(s.prefixes, ",")
}

// ParseScope parses the output of [Scope.String].
func ParseScope(text string) (Scope, error) {
	if text == allText {
		return Scope{}, nil
	}
	return Prefixes(strings.Split(text, ",")...)
}

// Covers reports whether every key in other is in s as well.
func (s Scope) Covers(other Scope) bool {
	if s.IsAll() {
		return true
	}
	if other.IsAll() {
		return false
	}
	for _, p := range other.prefixes {
		if !s.Contains(p) {
			return false
		}
	}
	return true
}

// ValidKey returns a *KeyError unless key is a valid NATS key: tokens of [-/_=a-zA-Z0-9] joined by single dots.
func ValidKey(key string) error {
	if key == "" {
		return &KeyError{Key: key, Detail: "a key can't be empty"}
	}
	if key[0] == '.' || key[len(key)-1] == '.' {
		return &KeyError{Key: key, Detail: "a key can't begin or end with '.'"}
	}
	for i := range len(key) {
		if !isKeyByte(key[i]) {
			detail := fmt.Sprintf("%q is not allowed in a key; allowed: A-Z a-z 0-9 - _ / = .", runeAt(key, i))
			return &KeyError{Key: key, Detail: detail}
		}
		if key[i] == '.' && key[i-1] == '.' {
			return &KeyError{Key: key, Detail: `a key can't contain ".."`}
		}
	}
	return nil
}

// WritableKey is like ValidKey, but also rejects reserved keys.
func WritableKey(key string) error {
	if err := ValidKey(key); err != nil {
		return err
	}
	if Reserved(key) {
		return &KeyError{Key: key, Detail: fmt.Sprintf("keys that begin with the token %q are reserved for fold", reservedToken)}
	}
	return nil
}

// RemovableKey is like WritableKey, but also accepts the other characters of a NATS subject, with which another client
// may have stored a key. It rejects a key with a wildcard token, since the server would apply a read, a condition or a
// purge of it to other keys.
func RemovableKey(key string) error {
	if Reserved(key) {
		return WritableKey(key)
	}
	for token := range strings.SplitSeq(key, ".") {
		if token == "" || token == "*" || token == ">" || strings.ContainsAny(token, " \t\r\n") {
			return ValidKey(key)
		}
	}
	return nil
}

func runeAt(s string, i int) rune {
	r, _ := utf8.DecodeRuneInString(s[i:])
	return r
}

func isKeyByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return c == '-' || c == '/' || c == '_' || c == '=' || c == '.'
}
