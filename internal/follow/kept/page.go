package kept

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file has the pages in which a node gets a peer's rows. Unlike an Answer they hold records as they are stored,
// since JSON would cost more than all the rest.

const (
	// LargestPage limits PageQuestion.Bytes. One row may exceed it.
	LargestPage = 1 << 20
	// pageTime limits how long a node reads for one page, since others wait. It is checked every clockEvery rows.
	pageTime, clockEvery = 100 * time.Millisecond, 256
)

// PageQuestion asks one node for a page.
type PageQuestion struct {
	// Question selects the rows. Those that Values selects come with their values, unless they are at or below the
	// revision ValuesAfter. A question with Keys gets all values.
	Question
	Values      Old    `json:"values"`
	ValuesAfter uint64 `json:"values_after,string,omitempty"`
	// AsOf is the revision that the node must have settled first.
	AsOf uint64 `json:"as_of,string"`
	// Bytes is the size at which the page ends.
	Bytes int `json:"bytes"`
	// Deletes asks for the recorded deletes after the hash After, instead of rows.
	Deletes bool `json:"deletes,omitempty"`
}

// Page is the answer to a PageQuestion.
type Page struct {
	// Settled and Cursor are those of the node when it read the rows.
	Settled uint64 `json:"settled,string"`
	Cursor  uint64 `json:"cursor,string"`
	// Last and Error are as in Answer.
	Last  string `json:"last,omitempty"`
	Error string `json:"error,omitempty"`
	// Deleted has the revisions of recorded deletes by HashOf their keys. AllDeletesOf is Missed.AsOf if the node has
	// AllDeletes, and otherwise 0.
	Deleted      map[string]uint64 `json:"deleted,omitempty"`
	AllDeletesOf uint64            `json:"all_deletes_of,string,omitempty"`
	// Rows are in the order of the question.
	Rows []PageRow `json:"-"`
}

// PageRow is a row of a page.
type PageRow struct {
	Row
	// Bare is true if the value was left out.
	Bare bool
	// Rejected is true if the node has rejected the value.
	Rejected bool
	// LastGood is the value that the node serves because it has rejected that of the row, or nil.
	LastGood *Row
}

// A page is a sequence of byte strings, each after its length as a varint. Its last one is the Page in JSON. Before
// that, each row has four: its key; a byte of flags and its TTL as a varint; its record; and its last good record.
const (
	flagBare = 1 << iota
	flagUnconfirmed
	stringsPerRow = 4
)

// Bytes returns a page that has no rows, as it is sent.
func (p *Page) Bytes() []byte { return p.appendTo(nil) }

func (p *Page) appendTo(rows []byte) []byte {
	text, _ := json.Marshal(p) // none of its types can fail
	return protowire.AppendBytes(rows, text)
}

var errMalformed = errors.New("the page is malformed")

// ParsePage reads a page. The values of its rows alias b.
func ParsePage(b []byte) (*Page, error) {
	p := new(Page)
	for {
		var parts [stringsPerRow][]byte
		for i := range parts {
			part, n := protowire.ConsumeBytes(b)
			if n < 0 {
				return nil, errMalformed
			}
			if parts[i], b = part, b[n:]; i == 0 && len(b) == 0 {
				return p, json.Unmarshal(part, p)
			}
		}
		row, err := parseRow(string(parts[0]), parts[1], parts[2], parts[3])
		if err != nil {
			return nil, fmt.Errorf("%w: %v", errMalformed, err) // it is no damage of this node's store
		}
		p.Rows = append(p.Rows, row)
	}
}

func parseRow(key string, notes, record, lastGood []byte) (row PageRow, err error) {
	ttl, n := protowire.ConsumeVarint(notes[min(len(notes), 1):])
	if n < 0 {
		return row, protowire.ParseError(n)
	}
	newest, err := store.ParseRecord(record)
	if err != nil {
		return row, err
	}
	row.Row, row.Rejected = rowOfRecord(key, newest), newest.Rejected
	row.Bare, row.Unconfirmed = notes[0]&flagBare != 0, notes[0]&flagUnconfirmed != 0
	row.TTL = time.Duration(protowire.DecodeZigZag(ttl))
	if len(lastGood) > 0 {
		row.LastGood = new(Row)
		*row.LastGood, err = rowOf(key, lastGood)
	}
	return row, err
}

// Page returns a page as it is sent. head has the node's revisions.
func (s Supplier) Page(ctx context.Context, q *PageQuestion, head Page) (_ []byte, err error) {
	w := &pageWriter{Supplier: s, q: q, began: time.Now(), limit: min(q.Bytes, LargestPage)}
	if w.hasMarks, err = store.HasAny(s.Rows, store.SpaceUnconfirmed); err != nil {
		return nil, err
	}
	if w.hasTTLs, err = store.HasAny(s.Rows, store.SpaceTTL); err != nil {
		return nil, err
	}

	if len(q.Keys) > 0 {
		head.Last, err = w.addKeys()
	} else {
		head.Last, err = w.addPrefix(ctx)
	}
	return head.appendTo(w.rows), err
}

// deletedBytes is about what an entry of Page.Deleted takes.
const deletedBytes = 40

// PageOfDeletes is Supplier.Page for PageQuestion.Deletes.
func PageOfDeletes(ctx context.Context, snap store.Snapshot, q *PageQuestion, head Page) ([]byte, error) {
	record, err := RecordOf(snap)
	if err != nil || record.Deletes == NoDeletes {
		return head.Bytes(), err
	}
	if record.Deletes == AllDeletes {
		head.AllDeletesOf = record.AsOf
	}

	head.Deleted = map[string]uint64{}
	err = EachDeleted(ctx, snap, q.After, func(hash string, revision uint64) bool {
		head.Deleted[hash] = revision
		if len(head.Deleted)*deletedBytes >= min(q.Bytes, LargestPage) {
			head.Last = hash
		}
		return head.Last == ""
	})
	return head.Bytes(), err
}

// pageWriter is a page in the making.
type pageWriter struct {
	Supplier
	q                 *PageQuestion
	began             time.Time
	limit, read       int
	hasMarks, hasTTLs bool
	rows, scratch     []byte
}

// isFull must be called once after each row that is read.
func (w *pageWriter) isFull() bool {
	w.read++
	return len(w.rows) >= w.limit || (w.read%clockEvery == 0 && time.Since(w.began) > pageTime)
}

func (w *pageWriter) addKeys() (last string, _ error) {
	for i, key := range w.q.Keys {
		raw, err := layout.Newest(w.Rows, key)
		if raw != nil {
			err = w.add(key, raw)
		}
		if err != nil || (w.isFull() && i+1 < len(w.q.Keys)) {
			return key, err
		}
	}
	return "", nil
}

func (w *pageWriter) addPrefix(ctx context.Context) (last string, err error) {
	err = EachRecord(ctx, w.Rows, w.q.Prefix, w.q.After, func(storeKey, raw []byte) (bool, error) {
		key := store.NATSKey(storeKey)
		err := w.add(key, raw)
		if w.isFull() {
			last = key
		}
		return last == "", err
	})
	return last, err
}

func (w *pageWriter) add(key string, raw []byte) error {
	r, err := store.ParseRecord(raw)
	revision := r.Version.Seq()
	if err != nil || !w.q.selects(revision, r.UnixNano) || !w.Keeps(key) {
		return err
	}

	var flags byte
	var ttl time.Duration
	var lastGood []byte
	isMarked := revision <= w.UnmarkedTo && w.UnmarkedTo != 0
	if w.hasMarks && !isMarked {
		isMarked, err = store.IsUnconfirmed(w.Rows, key)
	}
	if isMarked {
		flags |= flagUnconfirmed
	}

	isWanted := len(w.q.Keys) > 0 || (revision > w.q.ValuesAfter && w.q.Values.selects(revision, r.UnixNano))
	if !isWanted {
		flags |= flagBare
		raw = raw[:len(raw)-len(r.Value)]
	}
	if isWanted && w.hasTTLs && err == nil {
		ttl, err = store.TTLOf(w.Rows, key, revision)
	}
	if isWanted && r.Rejected && err == nil {
		lastGood, _, err = layout.LastGood(w.Rows, key)
	}

	w.scratch = protowire.AppendVarint(append(w.scratch[:0], flags), protowire.EncodeZigZag(int64(ttl)))
	w.rows = protowire.AppendString(w.rows, key)
	for _, part := range [][]byte{w.scratch, raw, lastGood} {
		w.rows = protowire.AppendBytes(w.rows, part)
	}
	return err
}

// EachRecord visits the store keys and the encoded records of the rows under a prefix, beginning after a key. Both
// are valid until visit returns.
func EachRecord(
	ctx context.Context, g store.Getter, prefix, after string, visit func(storeKey, raw []byte) (more bool, _ error),
) error {
	bounds := store.WithPrefix(store.AppendKey(nil, store.SpaceData, prefix))
	if next := append(store.AppendKey(nil, store.SpaceData, after), 0); string(next) > string(bounds.Lower) {
		bounds.Lower = next
	}
	if string(bounds.Lower) >= string(bounds.Upper) {
		return nil
	}

	return store.Each(ctx, g, bounds, func(it store.Iterator) (bool, error) {
		raw, err := it.Value()
		if err != nil {
			return false, err
		}
		return visit(it.Key(), raw)
	})
}

// Offer is a node's reply to the question of who has rows.
type Offer struct {
	// Peer names the node, to which the questions for pages go.
	Peer string `json:"peer"`
	// Error says why the node can't send rows now. The other fields are then empty.
	Error string `json:"error,omitempty"`
	// Prefixes are those of its scope. Kept and Dropped have the Shape of each of its tables that keeps or drops
	// evicted rows. It also keeps the rows of the tables that it does not have, unless Dropped has those too.
	Prefixes []string `json:"prefixes,omitempty"`
	Kept     []string `json:"kept,omitempty"`
	Dropped  []string `json:"dropped,omitempty"`
	// Missed, Unconfirmed, PurgeSeen and MayKeepDeleted are its doubts. The last is kv.AuditMarkers.
	Missed         Missed `json:"missed"`
	Unconfirmed    bool   `json:"unconfirmed,omitempty"`
	PurgeSeen      uint64 `json:"purge_seen,string,omitempty"`
	MayKeepDeleted bool   `json:"may_keep_deleted,omitempty"`
	// SawEviction is false if it takes a log that has no limit now for complete.
	SawEviction bool `json:"saw_eviction,omitempty"`
	// SawTTL is true if it knows that a client writes with TTLs.
	SawTTL bool `json:"saw_ttl,omitempty"`
	// Confirmation is the latest that its rows come from.
	Confirmation layout.Confirmation `json:"confirmation,omitzero"`
}

// ReadOffer returns the part of an offer that a snapshot of the node's store decides.
func ReadOffer(snap store.Snapshot) (o Offer, err error) {
	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err != nil {
		return o, err
	}
	record, err := ReadRecord(snap, facts)
	if err != nil {
		return o, err
	}
	if o.Unconfirmed, err = store.HasAny(snap, store.SpaceUnconfirmed); err != nil {
		return o, err
	}

	o.Missed, o.Unconfirmed = record.Missed, o.Unconfirmed || facts.UnmarkedTo != 0
	o.PurgeSeen, o.MayKeepDeleted = facts.PurgeSeen, facts.Audit.Why&kv.AuditMarkers != 0
	hasSeenLimit := facts.Cursor.SeenEvicting && facts.Expired == layout.NotOnlyTTLs
	o.SawEviction = hasSeenLimit || facts.Expired == layout.ExpiredKept
	o.Confirmation, err = layout.ConfirmationOf(snap)
	return o, err
}

// Doubt orders the offers of nodes, with 0 for one that has missed nothing.
func (o *Offer) Doubt() (doubt int) {
	m := o.Missed
	for _, holds := range []bool{m.Before != 0, m.Revisions.Last() > m.Before, o.Unconfirmed, o.PurgeSeen != 0} {
		doubt <<= 1
		if holds {
			doubt++
		}
	}
	return doubt
}

// Covers returns the prefixes of a scope whose rows the node can supply to one that keeps these tables. hasTTLs is
// true if rows may have expired, which the node keeps only for a table that it has itself.
func (o *Offer) Covers(scope []string, tables []Table, hasTTLs bool) []string {
	var dropped, others []string
	for _, t := range tables {
		isOfCommand := o.Peer != "" && len(o.Kept) == 0 // fold confirm names no tables
		lacksTable := !isOfCommand && !slices.Contains(o.Kept, Shape(t.Pattern))
		lacksExpired := hasTTLs && t.OutlivesTTLs && lacksTable
		if lacksExpired || slices.Contains(o.Dropped, Shape(t.Pattern)) {
			dropped = append(dropped, t.Prefix)
		} else {
			others = append(others, t.Prefix)
		}
	}

	prefixes := Overlap(scope, o.Prefixes)
	if len(dropped) == 0 {
		return prefixes
	}
	mayBeDropped := func(prefix string) bool { return len(Overlap(dropped, []string{prefix})) > 0 }
	return slices.DeleteFunc(Overlap(prefixes, others), mayBeDropped)
}
