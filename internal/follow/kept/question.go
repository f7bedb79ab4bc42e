package kept

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// pageBytes is the size at which an answer ends, and pageRows the number of rows that a node reads for one.
	pageBytes, pageRows = 256 << 10, 100_000
	// rowBytes is about what a row takes in an answer besides its key and value.
	rowBytes = 64
)

// Old selects the rows that a bucket has evicted, or may have.
type Old struct {
	// A row is old if its revision is at most UpTo, or if it was written before WrittenBefore, in Unix nanoseconds.
	UpTo          uint64 `json:"up_to,string"`
	WrittenBefore int64  `json:"written_before,omitempty,string"`
	// First is the log's first revision as the asker has read it, or 0. It selects nothing.
	First uint64 `json:"first,omitempty,string"`
}

func (o Old) selects(revision uint64, unixNano int64) bool {
	return revision <= o.UpTo || (unixNano != 0 && unixNano < o.WrittenBefore)
}

// SurelyEvicted selects only rows whose values are no longer in the log.
func SurelyEvicted(log kv.LogInfo) Old {
	old := Old{UpTo: max(log.First, 1) - 1}
	// A message that never expires, such as a fence record, keeps First from advancing.
	if maxAge := log.Retention.MaxAge; maxAge > 0 && !log.ServerTime.IsZero() {
		old.WrittenBefore = log.ServerTime.Add(-maxAge - expiryLag).UnixNano()
	}
	return old
}

// HasLeft reports whether the log no longer has a value with a revision, a time and a TTL. Otherwise it returns the
// server time at which the value ends by its age, or zero.
func HasLeft(revision uint64, written int64, ttl time.Duration, log kv.LogInfo) (hasLeft bool, ends time.Time) {
	if deadline := protocol.RowDeadline(written, int64(ttl), int64(log.Retention.MaxAge)); deadline != 0 {
		ends = time.Unix(0, deadline)
	}
	return revision < log.First || (!ends.IsZero() && log.ServerTime.After(ends)), ends
}

// expiryLag is how long a server may keep a value beyond the max age.
const expiryLag = time.Second

// Question asks a node for its old rows, either with some keys or under one prefix.
type Question struct {
	Old
	// Keys, if there are any, are asked for in their order. Otherwise the rows under Prefix are, in the store's order,
	// beginning after the key After.
	Keys   []string `json:"keys,omitempty"`
	Prefix string   `json:"prefix,omitempty"`
	After  string   `json:"after,omitempty"`
}

// Answer is a node's answer to a Question.
type Answer struct {
	Rows []Row `json:"rows,omitempty"`
	// Last, if the answer is only a beginning, is the last key that the node has looked at.
	Last string `json:"last,omitempty"`
	// Incomplete is true if the node may itself lack evicted rows.
	Incomplete bool `json:"incomplete,omitempty"`
	// Error says why the node could not answer, or is empty.
	Error string `json:"error,omitempty"`
	// Offers is always true. Without it, a node of 8a9e48cf would take the answer in place of an Offer.
	Offers bool `json:"offers,omitempty"`
}

// IsFor reports whether a node with the scope can begin to answer.
func (q *Question) IsFor(scope kv.Scope) bool {
	if len(q.Keys) > 0 {
		return scope.Contains(q.Keys[0])
	}
	if q.Prefix == "" {
		return scope.IsAll()
	}
	asked, err := kv.Prefixes(q.Prefix)
	return err == nil && scope.Covers(asked)
}

// A Supplier answers questions about evicted rows from a node's store.
type Supplier struct {
	Rows  store.Getter
	Scope kv.Scope
	// Keeps reports whether the store keeps the evicted row of a key.
	Keeps func(key string) bool
	// UnmarkedTo is as for Read.
	UnmarkedTo uint64
}

// Answer returns the first page of rows. q must be for the supplier's scope.
func (s Supplier) Answer(ctx context.Context, q *Question) (Answer, error) {
	p := &page{Supplier: s, q: q}
	if len(q.Keys) > 0 {
		err := p.addKeys()
		return p.answer, err
	}
	err := p.addPrefix(ctx)
	return p.answer, err
}

// page is an answer in the making.
type page struct {
	Supplier
	q           *Question
	answer      Answer
	bytes, read int
}

func (p *page) isFull() bool { return p.bytes >= pageBytes || p.read >= pageRows }

func (p *page) addKeys() error {
	for i, key := range p.q.Keys {
		if i > 0 && (p.isFull() || !p.Scope.Contains(key)) {
			p.answer.Last = p.q.Keys[i-1]
			return nil
		}
		if err := p.add(key); err != nil {
			return err
		}
	}
	return nil
}

func (p *page) addPrefix(ctx context.Context) error {
	return EachRecord(ctx, p.Rows, p.q.Prefix, p.q.After, func(storeKey, raw []byte) (bool, error) {
		r, err := store.ParseRecord(raw)
		if err != nil {
			return false, err
		}

		p.read++
		if p.q.selects(r.Version.Seq(), r.UnixNano) {
			err = p.add(store.NATSKey(storeKey))
		}
		if p.isFull() {
			p.answer.Last = store.NATSKey(storeKey)
		}
		return !p.isFull(), err
	})
}

func (p *page) add(key string) error {
	if !p.Keeps(key) {
		return nil
	}
	row, err := Read(p.Rows, key, p.UnmarkedTo)
	if row == nil || !p.q.selects(row.Revision, row.UnixNano) {
		return err
	}

	p.answer.Rows = append(p.answer.Rows, *row)
	p.bytes += len(row.Key) + len(row.Value) + rowBytes
	return nil
}
