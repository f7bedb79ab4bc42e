package layout

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"github.com/typedfold/fold/runtime/store"
)

// This file has the records about rows that end with their own TTL.

const (
	// MetaEndsWithTTL holds the key patterns of the tables that keep evicted rows, but not beyond a row's own TTL.
	// A schema's record can't say that, since older releases would refuse it.
	MetaEndsWithTTL = "ends-with-ttl"
	// MetaBoundedTo holds a BoundedTo while the log has no max age and no size limit.
	MetaBoundedTo = "bounded-to"
	// MetaWasBounded holds "1" once such a limit may have evicted rows of the store.
	MetaWasBounded = "was-bounded"
	// MetaExpired holds an Expired. It is void beside MetaWasBounded, since older releases don't maintain it.
	MetaExpired = "expired"
	// MetaOutlives holds Facts.Outlives, separated by spaces.
	MetaOutlives = "outlives"
	// MetaDropped holds Facts.Dropped, separated by spaces.
	MetaDropped = "dropped"
	// MetaNextDeadline holds a NextDeadline.
	MetaNextDeadline = "next-deadline"
)

// Expired says what a store does with the expired rows of a log that has never evicted but by TTLs.
type Expired string

const (
	// NotOnlyTTLs is for any other log, and for a store of an older release, without tables, or with Facts.Mirror.
	NotOnlyTTLs Expired = ""
	// ExpiredGone means that the store keeps no row which the log lacks.
	ExpiredGone Expired = "gone"
	// ExpiredKept means that a table has ON_AGE_OUT_KEEP.
	ExpiredKept Expired = "kept"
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

// NextDeadline says that no row which ends with its TTL is due before a server time. It spares a start the scan of
// those rows. It is void at another cursor, since a release that does not maintain it may have run.
type NextDeadline struct {
	Cursor uint64
	// Rows is a hash of the tables and the scope that the record covers.
	Rows     uint64
	UnixNano int64
}

// Record returns the value of MetaNextDeadline.
func (d NextDeadline) Record() []byte { return fmt.Append(nil, d.Cursor, d.Rows, d.UnixNano) }

// ReadNextDeadline returns the zero value if the store has no such record.
func ReadNextDeadline(g store.Getter) (d NextDeadline, _ error) {
	record, err := store.Meta(g, MetaNextDeadline)
	if _, malformed := fmt.Sscan(string(record), &d.Cursor, &d.Rows, &d.UnixNano); malformed != nil {
		return NextDeadline{}, err
	}
	return d, err
}

// Flags follow the record of a TTL if the value has replaced one that would have lived longer. Releases that don't know
// a flag ignore it.
const (
	// needsMarkerFlag is Lifetime.NeedsMarker. Without the other flag, the replaced value counts as permanent.
	needsMarkerFlag = 1 << iota
	// replacedUntilFlag is followed by Lifetime.ReplacedUntil, as a varint.
	replacedUntilFlag
)

// Forever is Lifetime.ReplacedUntil after a permanent value.
const Forever = math.MaxInt64

// Lifetime is what a store records about the end of a row.
type Lifetime struct {
	// Deadline is the server time at which the row's own TTL ends, or 0.
	Deadline int64
	// ReplacedUntil is the latest deadline of the values that the row has replaced, directly or through others. It is 0
	// unless that is after Deadline.
	ReplacedUntil int64
	// NeedsMarker is true if there is such a value, and the row's TTL was written through fold.
	NeedsMarker bool
}

// MarkShortened adds what l says about the replaced values to the result of store.TTLOp.
func MarkShortened(op *store.Op, l Lifetime) {
	flags := byte(replacedUntilFlag)
	if l.NeedsMarker {
		flags |= needsMarkerFlag
	}
	op.Value = binary.AppendVarint(append(op.Value, flags), l.ReplacedUntil)
}

// ReadLifetime returns false if the key has no row.
func ReadLifetime(g store.Getter, key string) (l Lifetime, found bool, err error) {
	row, found, err := store.RowHeader(g, key)
	if err != nil || !found {
		return l, false, err
	}
	var v store.Value
	if ok, err := g.Get(store.AppendKey(nil, store.SpaceTTL, key), &v); err != nil || !ok {
		return l, true, err
	}
	defer v.Release()

	record := bytes.NewReader(v.Bytes)
	revision, _ := binary.ReadUvarint(record) // store.TTLOf reports a malformed record
	if ttl, _ := binary.ReadVarint(record); ttl > 0 && revision == row.Version.Seq() {
		flags, _ := record.ReadByte()
		l = Lifetime{Deadline: row.UnixNano + ttl, NeedsMarker: flags&needsMarkerFlag != 0}
		if flags&replacedUntilFlag != 0 {
			l.ReplacedUntil, _ = binary.ReadVarint(record)
		} else if l.NeedsMarker {
			l.ReplacedUntil = Forever
		}
	}
	return l, true, nil
}
