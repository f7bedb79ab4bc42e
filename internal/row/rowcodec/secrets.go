package rowcodec

import (
	"context"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/store"
)

// lazySecrets calls secret.Has on first use, because the types in an Any may be registered after a table is compiled.
func lazySecrets(md protoreflect.MessageDescriptor) func() bool {
	return sync.OnceValue(func() bool { return secret.Has(md) })
}

// HasSecrets reports whether a row can hold a field with debug_redact.
func (c *Table) HasSecrets() bool { return c.codecs.hasSecrets() }

// HasSecrets reports whether a record can hold a field with debug_redact.
func (s *Stream) HasSecrets() bool { return s.codecs.hasSecrets() }

// jsonError returns a JSON decoder's error, without the input if that may hold a secret.
func (s *codecs) jsonError(err error) error {
	if err != nil && s.hasSecrets() {
		return secret.DecodeError(err)
	}
	return err
}

// scrub hides the secrets of m in an error about encoding it. A path can hold the key of a secret map.
func scrub(err error, m proto.Message) error {
	if at, ok := err.(*PathError); ok {
		return &PathError{Path: secret.ScrubText(at.Path, m), Why: secret.ScrubText(at.Why, m)}
	}
	return secret.Scrub(err, m)
}

// MetaSecret, followed by the full name of a table's message, holds its SecretFilter. It is for commands that have a store
// and no schema. It is not a line of the schema record, because older versions refuse lines that they don't know.
const MetaSecret = "secret."

// SecretFilter returns the table's keys as a NATS filter such as token.*, or "" if it has no secrets.
func (c *Table) SecretFilter() string {
	if !c.HasSecrets() {
		return ""
	}
	var tokens []string
	for _, token := range c.Schema.Pattern {
		switch {
		case token.Var < 0:
			tokens = append(tokens, token.Literal)
		case c.Schema.Vars[token.Var].Tail:
			tokens = append(tokens, ">")
		default:
			tokens = append(tokens, "*")
		}
	}
	return strings.Join(tokens, ".")
}

// SecretKeys are the filters of a store's tables that have secrets.
type SecretKeys []string

// LoadSecretKeys reads the MetaSecret records.
func LoadSecretKeys(ctx context.Context, g store.Getter) (keys SecretKeys, err error) {
	err = store.EachValue(ctx, g, store.MetaKey(MetaSecret), func(_, filter []byte) error {
		keys = append(keys, string(filter))
		return nil
	})
	return keys, err
}

// Contains reports whether a NATS key matches one of the filters.
func (s SecretKeys) Contains(key string) bool { return s.Index(key) >= 0 }

// Index returns the position of the first filter that a NATS key matches, or -1.
func (s SecretKeys) Index(key string) int {
	return slices.IndexFunc(s, func(filter string) bool { return MatchesFilter(filter, key) })
}

// Prefix returns the text with which all keys of the filter at a position begin.
func (s SecretKeys) Prefix(i int) string {
	if wildcard := strings.IndexAny(s[i], "*>"); wildcard >= 0 {
		return s[i][:wildcard]
	}
	return s[i]
}

// MatchesFilter reports whether a NATS key matches a filter such as token.*.
func MatchesFilter(filter, key string) bool {
	more := true
	for want := range strings.SplitSeq(filter, ".") {
		if !more || want == ">" {
			return more
		}
		var token string
		token, key, more = strings.Cut(key, ".")
		if want != "*" && want != token {
			return false
		}
	}
	return !more
}
