package layout

import (
	"fmt"
	"strings"

	"github.com/typedfold/fold/runtime/store"
)

// This file has the records about rows that end with their own TTL.

const (
	// MetaEndsWithTTL holds the key patterns of the tables that keep evicted rows, but not beyond a row's own TTL.
	// A schema's record can't say that, since older releases would refuse it.
	MetaEndsWithTTL = "ends-with-ttl"
	// MetaBoundedTo holds a BoundedTo while the log evicts only by TTLs.
	MetaBoundedTo = "bounded-to"
)

// EndsWithTTLRecord returns the value of MetaEndsWithTTL.
func EndsWithTTLRecord(patterns []string) string { return strings.Join(patterns, " ") }

// EndsWithTTL returns the patterns in MetaEndsWithTTL. A store of an earlier release has none, and kept such rows.
func EndsWithTTL(g store.Getter) ([]string, error) {
	text, err := store.Meta(g, MetaEndsWithTTL)
	return strings.Fields(string(text)), err
}

// BoundedTo says that no max age or size limit has evicted a revision after Revision from the log that was created at
// the time Log. The zero value says nothing.
type BoundedTo struct {
	Log      int64
	Revision uint64
}

// Record returns the value of MetaBoundedTo.
func (b BoundedTo) Record() string {
	if b.Log == 0 {
		return ""
	}
	return fmt.Sprint(b.Log, " ", b.Revision)
}

// ParseBoundedTo returns the zero value for a record that it can't read.
func ParseBoundedTo(record string) (b BoundedTo) {
	if _, err := fmt.Sscan(record, &b.Log, &b.Revision); err != nil {
		return BoundedTo{}
	}
	return b
}
