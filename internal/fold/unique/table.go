package unique

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/kv"
)

// This file finds the rows that may have a value, for a writer whose own index lacks some of them. It asks a node that
// has the whole table, or lists the messages that the index lacks.

// MaxListed limits the messages of a bucket in which a writer lists a whole table.
const MaxListed = 10_000

// ErrTooMany means that the bucket has over MaxListed messages.
var ErrTooMany = errors.New("too many messages to list")

// Table is the part of a Memo that is about one table.
type Table struct {
	*Listing
	group string
	// HasWarned is for the caller.
	HasWarned atomic.Bool

	mu       sync.Mutex
	askAfter time.Time
	written  map[string]Row
}

// Row has the unique values that a row has at a revision.
type Row struct {
	Revision uint64
	Values   []index.Value
}

// Table returns what is known of the table with some indexes.
func (m *Memo) Table(x *index.Table, of *schema.Table) *Table {
	t, ok := m.tables.Load(x)
	if !ok {
		t, _ = m.tables.LoadOrStore(x, &Table{Listing: m.NewListing(x, of), group: TakenGroup(x.Identity())})
	}
	return t.(*Table)
}

// Written returns the last write of a key that NoteWritten has recorded, or the zero value.
func (t *Table) Written(key string) Row {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.written[key]
}

// NoteWritten records a row that no node of this process will have, so that its next put needs no claim.
func (t *Table) NoteWritten(key string, row Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.written == nil || len(t.written) >= MaxListed {
		t.written = map[string]Row{}
	}
	if t.written[key].Revision < row.Revision {
		t.written[key] = row
	}
}

// TakenGroup returns the group of the nodes that answer a Question about the indexes with an identity.
func TakenGroup(identity string) string { return "taken-" + digest([]byte(identity)) }

// Question asks a node which values other rows have. It is sent in JSON.
type Question struct {
	// AsOf is the revision that the node must have settled first.
	AsOf   uint64   `json:"as_of,string"`
	Tuples [][]byte `json:"tuples"`
	// Rewritten has the keys of the rows that don't count.
	Rewritten []string `json:"rewritten"`
}

// Answer does not say which rows those are, since they may be another tenant's.
type Answer struct {
	// IsTaken has an element for each tuple. It is empty if the node can't tell.
	IsTaken []bool `json:"taken"`
}

// A question goes to up to askedNodes that can't tell. The next one then waits for pauseIfUnfit.
const askedNodes, pauseIfUnfit = 3, time.Second

// Ask returns Answer.IsTaken, or nil if no node has answered lately.
func (t *Table) Ask(ctx context.Context, q Question) []bool {
	t.mu.Lock()
	isPaused := time.Now().Before(t.askAfter)
	t.mu.Unlock()
	if isPaused {
		return nil
	}

	question, _ := json.Marshal(q) // none of its types can fail
	pause := pauseIfUnfit
	for range askedNodes {
		text, silence := t.memo.log.AskNode(ctx, t.group, question)
		var answer Answer
		if json.Unmarshal(text, &answer) != nil {
			pause = silence
			break
		}
		if len(answer.IsTaken) == len(q.Tuples) {
			return answer.IsTaken
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.askAfter = time.Now().Add(pause)
	return nil
}

// Listing has the unique values of the rows that were written in a range of revisions. It is safe for concurrent use.
type Listing struct {
	memo    *Memo
	indexes *index.Table
	table   *schema.Table

	isSet atomic.Bool // values is not nil
	turn  turn
	// The range is after from and up to to. It is unset while values is nil.
	from, to uint64
	values   map[string][]index.Value // by key
	keys     map[string][]string      // by tuple
	// failure is why the range up to failedAt could not be listed.
	failure  error
	failedAt uint64
}

// NewListing returns an empty one.
func (m *Memo) NewListing(x *index.Table, of *schema.Table) *Listing {
	return &Listing{memo: m, indexes: x, table: of, turn: newTurn()}
}

// KeysWith returns, by tuple, at least the keys that have got one of them after a revision and up to head, and still
// had it then. It lists only what it has not listed before. If isLimited is true, it may return ErrTooMany.
func (l *Listing) KeysWith(
	ctx context.Context, after uint64, head kv.LogInfo, tuples [][]byte, isLimited bool,
) (map[string][]string, error) {
	if after >= head.Last && !l.isSet.Load() {
		return nil, nil
	}
	if err := l.turn.take(ctx); err != nil {
		return nil, err
	}
	defer l.turn.release()
	if after >= max(head.Last, l.to) { // the node has caught up
		l.values, l.keys = nil, nil
		l.isSet.Store(false)
		return nil, nil
	}
	if err := l.cover(ctx, after, head, isLimited); err != nil {
		return nil, err
	}

	found := make(map[string][]string)
	for _, tuple := range tuples {
		if keys := l.keys[string(tuple)]; len(keys) > 0 {
			found[string(tuple)] = slices.Clone(keys)
		}
	}
	return found, nil
}

func (l *Listing) cover(ctx context.Context, after uint64, head kv.LogInfo, isLimited bool) error {
	isUsable := l.values != nil && l.from <= after && after <= l.to && (!isLimited || len(l.values) < maxRemembered)
	switch {
	case isUsable && head.Last <= l.to:
		return nil
	case l.failure != nil && l.failedAt == head.Last:
		return l.failure
	case isUsable:
	case isLimited && head.Messages > MaxListed:
		return ErrTooMany
	default:
		l.from, l.to, l.values, l.keys = after, after, map[string][]index.Value{}, map[string][]string{}
		l.isSet.Store(true)
	}

	err := l.memo.log.Since(ctx, l.table.Prefix(), l.to, head, l.note)
	switch {
	case err == nil:
		l.to = head.Last
	case IsLasting(err):
		l.failure, l.failedAt = err, head.Last
	}
	return err
}

// IsLasting reports whether a listing has failed for its size or for the user's rights, and not by an outage.
func IsLasting(err error) bool {
	return errors.Is(err, ErrTooMany) || errors.Is(err, bucket.ErrNoListing)
}

func (l *Listing) note(u *kv.Update) {
	for _, v := range l.values[u.Key] {
		keys := slices.DeleteFunc(l.keys[v.Tuple], func(key string) bool { return key == u.Key })
		l.keys[v.Tuple] = keys
		if len(keys) == 0 {
			delete(l.keys, v.Tuple)
		}
	}
	delete(l.values, u.Key)
	if u.Op != kv.OpPut || !l.table.Accepts(u.Key) {
		return
	}

	key := strings.Clone(u.Key) // it may share the memory of its message
	for _, v := range l.indexes.ValuesOf(key, u.Value, u.ContentType) {
		l.values[key], l.keys[v.Tuple] = append(l.values[key], v), append(l.keys[v.Tuple], key)
	}
}
