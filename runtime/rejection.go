package runtime

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// RejectCode is the reason for a Rejection. The numbers are stored and never change.
type RejectCode uint8

const (
	// KeyNoPattern means that a literal or the number of tokens does not match the table's pattern.
	KeyNoPattern RejectCode = iota + 1
	// KeySegment means that a token, or on write a field, is invalid or out of range for its encoding.
	KeySegment
	// KeyNotCanonical means that a token can be parsed, but is not in canonical form.
	KeyNotCanonical
	// KeyFieldUnset means that a key field with presence is not set. Readers take an unset scalar for zero, if
	// that is what the key has.
	KeyFieldUnset
	// KeyTooLong means that the key exceeds the server's limit for a subject.
	KeyTooLong
	// KeyValueMismatch means that the value's key fields differ from its key.
	KeyValueMismatch
	// ValueDecode means that the value can't be decoded.
	ValueDecode
	// ValueTooLarge means that the value exceeds the table's limit.
	ValueTooLarge
	// Validation means that the validator rejected the value, or that a pattern of an index is invalid.
	Validation
	// Hook means that a hook rejected the value.
	Hook
)

var rejectNames = [...]string{
	KeyNoPattern: "KEY_NO_PATTERN", KeySegment: "KEY_SEGMENT", KeyNotCanonical: "KEY_NOT_CANONICAL",
	KeyFieldUnset: "KEY_FIELD_UNSET", KeyTooLong: "KEY_TOO_LONG", KeyValueMismatch: "KEY_VALUE_MISMATCH",
	ValueDecode: "VALUE_DECODE", ValueTooLarge: "VALUE_TOO_LARGE", Validation: "VALIDATION", Hook: "HOOK",
}

func (c RejectCode) known() bool { return c != 0 && int(c) < len(rejectNames) }

func (c RejectCode) String() string {
	if !c.known() {
		return fmt.Sprintf("REJECT_CODE(%d)", uint8(c))
	}
	return rejectNames[c]
}

// MarshalText returns the code's name.
func (c RejectCode) MarshalText() ([]byte, error) {
	if !c.known() {
		return nil, fmt.Errorf("marshal reject code: unknown code %d", uint8(c))
	}
	return []byte(rejectNames[c]), nil
}

// UnmarshalText parses a code's name.
func (c *RejectCode) UnmarshalText(text []byte) error {
	for i, name := range rejectNames {
		if name != "" && name == string(text) {
			*c = RejectCode(i)
			return nil
		}
	}
	return fmt.Errorf("unmarshal reject code: unknown name %q", text)
}

// Rejection is the error for a key or a value that a table does not accept. Fields that don't apply are empty: AppendKey
// sets no Table, and a key parser no Revision.
type Rejection struct {
	Code     RejectCode
	Table    string
	Key      string // the NATS key
	Field    string // the key variable or field at fault
	Revision uint64
	Err      error
}

func (r *Rejection) Error() string {
	var b strings.Builder
	if r.Table != "" {
		fmt.Fprintf(&b, "table %s: ", r.Table)
	}
	if r.Key != "" {
		fmt.Fprintf(&b, "key %q: ", r.Key)
	}
	if r.Revision != 0 {
		fmt.Fprintf(&b, "revision %d: ", r.Revision)
	}
	if r.Field != "" {
		fmt.Fprintf(&b, "field %s: ", r.Field)
	}
	b.WriteString(r.Code.String())
	if r.Err != nil {
		fmt.Fprintf(&b, ": %v", r.Err)
	}
	return b.String()
}

func (r *Rejection) Unwrap() error { return r.Err }

// Detail returns the text of Err as one line of at most 4096 bytes, or "" if Err is nil.
func (r *Rejection) Detail() string {
	if r.Err == nil {
		return ""
	}
	return strings.Join(strings.Fields(rowcodec.Clip(r.Err.Error(), maxRejectionText)), " ")
}

const (
	rejectionFormat = 1
	// maxRejectionText bounds what is stored of Err's text, in bytes.
	maxRejectionText = 4096
)

// AppendBinary appends the stored form: [format][code][uvarint revision], then table, key, field and the text of Err,
// each as [uvarint length][bytes]. Of Err only the text is kept, up to 4096 bytes.
func (r *Rejection) AppendBinary(dst []byte) ([]byte, error) {
	if !r.Code.known() {
		return dst, fmt.Errorf("encode rejection: unknown code %d", uint8(r.Code))
	}
	dst = append(dst, rejectionFormat, byte(r.Code))
	dst = binary.AppendUvarint(dst, r.Revision)
	text := ""
	if r.Err != nil {
		text = rowcodec.Clip(r.Err.Error(), maxRejectionText)
	}
	for _, s := range [...]string{r.Table, r.Key, r.Field, text} {
		dst = binary.AppendUvarint(dst, uint64(len(s)))
		dst = append(dst, s...)
	}
	return dst, nil
}

// UnmarshalBinary decodes what AppendBinary has appended.
func (r *Rejection) UnmarshalBinary(data []byte) error {
	parsed, err := parseRejection(data)
	if err == nil {
		*r = *parsed
	}
	return err
}

// parseRejection decodes the stored form without retaining b. Err has only the text of the original error.
func parseRejection(b []byte) (*Rejection, error) {
	if len(b) < 2 || b[0] != rejectionFormat || !RejectCode(b[1]).known() {
		return nil, fmt.Errorf("%w: rejection head %x in %d bytes", store.ErrCorrupt, b[:min(len(b), 2)], len(b))
	}
	r := &Rejection{Code: RejectCode(b[1])}
	b = b[2:]
	rev, n := binary.Uvarint(b)
	if n <= 0 {
		return nil, fmt.Errorf("%w: rejection revision", store.ErrCorrupt)
	}
	r.Revision, b = rev, b[n:]
	var text string
	for _, s := range [...]*string{&r.Table, &r.Key, &r.Field, &text} {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return nil, fmt.Errorf("%w: rejection text", store.ErrCorrupt)
		}
		*s, b = string(b[n:n+int(size)]), b[n+int(size):]
	}
	if len(b) != 0 {
		return nil, fmt.Errorf("%w: %d bytes after a rejection", store.ErrCorrupt, len(b))
	}
	if text != "" {
		r.Err = errors.New(text)
	}
	return r, nil
}

// rejectedUpdate is a rejected put of a batch.
type rejectedUpdate struct {
	at    int32
	table *table
	rej   *Rejection
}

// rejectedKeys maintains the stored rejections, and counts the keys that have one. While there are none, an accepted
// update needs no lookup.
type rejectedKeys struct {
	n       atomic.Uint64
	tableOf func(key string) *table
	lookup  layout.Lookup
	// The changes of the commit in progress.
	delta  int64
	deltas map[*table]int64
}

func (r *rejectedKeys) load(ctx context.Context, g store.Getter, tableOf func(string) *table) error {
	n, _, err := rowcodec.LoadCounter(g, rowcodec.MetaRejected)
	r.n.Store(n)
	r.tableOf, r.deltas = tableOf, map[*table]int64{}
	if err != nil || n == 0 {
		return err
	}
	return store.Each(ctx, g, store.WithPrefix(layout.RejectionPrefix("")), func(it store.Iterator) (bool, error) {
		if t := tableOf(store.NATSKey(it.Key())); t != nil {
			t.rejectedKeys.Add(1)
		}
		return true, nil
	})
}

// add counts a change of the commit in progress. t is nil for a key of no table.
func (r *rejectedKeys) add(t *table, n int64) {
	r.delta += n
	if t != nil {
		r.deltas[t] += n
	}
}

func (r *rejectedKeys) applied() {
	r.n.Add(uint64(r.delta))
	for t, n := range r.deltas {
		t.rejectedKeys.Add(n)
	}
}

// appendOps appends the ops that store the rejection of each key whose newest value is rejected, and returns those keys by
// table. For any other key in the batches, even one of no table, the ops remove an earlier rejection.
func (r *rejectedKeys) appendOps(ops []store.Op, g store.Getter, batches []*follower.Batch) ([]store.Op, map[*table][]string, error) {
	r.delta = 0
	clear(r.deltas)
	stored := r.n.Load()
	if stored == 0 && !slices.ContainsFunc(batches, func(b *follower.Batch) bool { return len(parsedOf(b).rejected) > 0 }) {
		return ops, nil, nil
	}
	byTable := map[*table][]string{}
	for key, x := range newestUpdates(batches) {
		had := false
		if stored > 0 {
			var err error
			if had, err = r.lookup.IsRejected(g, key); err != nil {
				return ops, nil, err
			}
		}
		if had {
			r.add(r.tableOf(key), -1)
		}
		if x != nil {
			value, err := x.rej.AppendBinary(nil)
			if err != nil {
				return ops, nil, err
			}
			r.add(x.table, 1)
			ops = append(ops, layout.RejectionOp(key, value))
			byTable[x.table] = append(byTable[x.table], key)
		} else if had {
			ops = layout.AppendClear(ops, key)
		}
	}
	return append(ops, rowcodec.SetCounter(rowcodec.MetaRejected, stored+uint64(r.delta))), byTable, nil
}

// newestUpdates yields each key whose record the batches replace or remove, with the rejection of its last update or nil.
func newestUpdates(batches []*follower.Batch) iter.Seq2[string, *rejectedUpdate] {
	return func(yield func(string, *rejectedUpdate) bool) {
		seen := map[string]bool{}
		for _, b := range slices.Backward(batches) {
			rejected := parsedOf(b).rejected
			for i := len(b.Updates) - 1; i >= 0; i-- {
				var x *rejectedUpdate
				if last := len(rejected) - 1; last >= 0 && int(rejected[last].at) == i {
					x, rejected = &rejected[last], rejected[:last]
				}
				if u := &b.Updates[i]; u.Op != OpAgedOut && !seen[u.Key] {
					seen[u.Key] = true
					if !yield(u.Key, x) {
						return
					}
				}
			}
		}
	}
}

// acceptedOp returns the op that stores the row which reads return while the key's newest value is rejected.
func acceptedOp(c *rowcodec.RowChange) store.Op {
	if !c.After.Exists {
		return layout.AcceptedOp(c.Key, nil)
	}
	return layout.AcceptedOp(c.Key, store.AppendRecord(nil, rowcodec.PutOf(c.Key, &c.After.Record)))
}
