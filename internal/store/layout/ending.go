package layout

import (
	"bytes"
	"encoding/binary"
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
	// MetaNextDeadline holds a NextDeadline.
	MetaNextDeadline = "next-deadline"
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

// shortenedFlag follows the record of a TTL if the value has replaced one that would have lived longer. Releases that
// don't know it ignore it.
const shortenedFlag = 1

// MarkShortened adds that flag to the result of store.TTLOp.
func MarkShortened(op *store.Op) { op.Value = append(op.Value, shortenedFlag) }

// Lifetime is what a store records about the end of a row.
type Lifetime struct {
	// Deadline is the server time at which the row's own TTL ends, or 0.
	Deadline    int64
	IsShortened bool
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
		l = Lifetime{Deadline: row.UnixNano + ttl, IsShortened: flags&shortenedFlag != 0}
	}
	return l, true, nil
}
