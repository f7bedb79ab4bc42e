package store

import (
	"bytes"
	"fmt"

	"github.com/typedfold/fold/runtime/kv"
)

// Names of a fold's metadata records (see MetaKey). Repairs and artifacts also read them.
const (
	// MetaBucket is the bucket's name, MetaScope the scope's text (kv.Scope.String).
	MetaBucket = "bucket"
	MetaScope  = "scope"
	// MetaLog is the log's identity (kv.LogIdentity), MetaPendingAudit the pending audit (kv.PendingAudit).
	MetaLog          = "log"
	MetaPendingAudit = "owed"
	// MetaMirror is present if all tables of the fold drop the rows that age out.
	MetaMirror = "mirror"
	// MetaUnmarked holds a revision, in decimal, up to which rows may have been deleted unseen, until an audit has marked them.
	MetaUnmarked = "unmarked"
	// MetaSchema plus a message's full name holds the schema that its rows were checked against.
	MetaSchema = "schema."
	// MetaIndex prefixes the records that mark an index as built, with entries for all rows. The
	// value is the index's definition. See IndexMark.
	MetaIndex = "index."
)

// indexSpaceLen is the length of an index's key space: upper-case hexadecimal digits.
const indexSpaceLen = 16

// IndexMark returns the name of the record that marks an index as built, given the full name of the
// table's message and the index's key space.
func IndexMark(message, space string) string { return MetaIndex + message + "." + space }

// ParseIndexMark parses the store key of an IndexMark record. It returns false for any other key.
func ParseIndexMark(key []byte) (message, space string, ok bool) {
	rest, ok := bytes.CutPrefix(key, MetaKey(MetaIndex))
	dot := len(rest) - indexSpaceLen - 1
	if !ok || dot < 1 || rest[dot] != '.' || bytes.IndexByte(rest[dot+1:], '.') >= 0 {
		return "", "", false
	}
	return string(rest[:dot]), string(rest[dot+1:]), true
}

// Meta returns a copy of the named metadata record, or nil if there is none.
func Meta(g Getter, name string) ([]byte, error) {
	var v Value
	ok, err := g.Get(MetaKey(name), &v)
	if err != nil || !ok {
		return nil, err
	}
	defer v.Release()
	return append([]byte{}, v.Bytes...), nil
}

// LogOf returns the identity of the log that filled the store, or zero if none is recorded.
func LogOf(g Getter) (kv.LogIdentity, error) {
	b, err := Meta(g, MetaLog)
	if err != nil || b == nil {
		return kv.LogIdentity{}, err
	}
	i, err := kv.ParseLogIdentity(b)
	if err != nil {
		return i, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return i, nil
}

// PendingAuditOf returns the store's pending audit, or zero if there is none.
func PendingAuditOf(g Getter) (kv.PendingAudit, error) {
	b, err := Meta(g, MetaPendingAudit)
	if err != nil || b == nil {
		return kv.PendingAudit{}, err
	}
	o, err := kv.ParsePendingAudit(b)
	if err != nil {
		return o, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return o, nil
}
