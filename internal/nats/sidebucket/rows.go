package sidebucket

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// This file keeps a user's rows out of side buckets. A program that has a bucket for each tenant can arrive at the name
// acme-fleet, which may be the roster of bucket acme. Its rows would be deleted together with acme.

// HasSuffix reports whether a bucket has a name that a side bucket could have. That alone does not make it one.
func HasSuffix(bucket string) bool {
	return slices.ContainsFunc(specs[:], func(s spec) bool { return strings.HasSuffix(bucket, s.suffix) })
}

// Use is the use of a key-value bucket as a side bucket.
type Use struct {
	Kind Kind
	// Data is the name of the data bucket that it belongs to.
	Data string
}

// UseOf reports whether a key-value bucket is a side bucket, by both its name and its stream's description.
func UseOf(bucket, description string) (Use, bool) {
	for _, k := range Kinds() {
		data, hasSuffix := strings.CutSuffix(bucket, specs[k].suffix)
		if hasSuffix && k != Files && strings.HasPrefix(description, specs[k].description) {
			return Use{Kind: k, Data: data}, true
		}
	}
	return Use{}, false
}

// Danger says why the bucket is no place for rows. The text follows the bucket's name.
func (u Use) Danger() string {
	return fmt.Sprintf("is a side bucket of bucket %q: it holds %s, and removing %[1]q also deletes any rows in it",
		u.Data, u.Kind.Purpose())
}

// RowsHint is the advice for a user whose bucket is a side bucket.
const RowsHint = "use a bucket of another name; to copy a node's rows to it, see `fold put-back --help`"

// RowGuard is embedded by a bucket. It lets a node or a command keep its rows out of a side bucket, without an exported
// method. It is off by default, since fold writes its own records through the same type.
type RowGuard struct{ on atomic.Bool }

func (g *RowGuard) rowGuard() *RowGuard { return g }

type guardOwner interface{ rowGuard() *RowGuard }

// GuardRows makes a bucket refuse to store values if it is a side bucket. It ignores a bucket without a [RowGuard].
func GuardRows(bucket any) {
	if b, ok := bucket.(guardOwner); ok {
		b.rowGuard().on.Store(true)
	}
}

// GuardsRows reports whether [GuardRows] was called for a bucket.
func GuardsRows(bucket guardOwner) bool { return bucket.rowGuard().on.Load() }
