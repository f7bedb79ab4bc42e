package kvstream

import (
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// CopiesKey reports whether a key of the origin passes a mirror's filter.
func CopiesKey(m *jetstream.StreamSource, key string) bool {
	passes := func(filter string) bool {
		tokens := strings.SplitN(filter, ".", 3) // $KV, the bucket and the keys
		return len(tokens) < 3 || overlap(tokens[2], key)
	}
	if len(m.SubjectTransforms) == 0 {
		return passes(m.FilterSubject)
	}
	return slices.ContainsFunc(m.SubjectTransforms, func(t jetstream.SubjectTransformConfig) bool {
		return passes(t.Source)
	})
}
