package safety

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// An adoption gives every row a new revision, and the values arrive only with the watch after it. So the copy is made
// first, and is compared with the store once the node has caught up. The server is asked only about
// the few missing rows on which a warning depends.

// difference is what an adoption has done to the rows.
type difference struct {
	Changes
	further bool
}

// lookupTime bounds the requests of one comparison to the log.
const lookupTime = 30 * time.Second

// comparison compares the rows before and after an adoption.
type comparison struct {
	*Config
	before store.Getter
	// maxAge is that of the log before the adoption, in nanoseconds, or 0.
	maxAge int64

	changes  Changes
	evidence evidence
}

// differenceOf compares a copy, whose note is n, with the store after the adoption.
func (c *Config) differenceOf(
	ctx context.Context, before store.Store, after store.Snapshot, n Note, p Permit,
) (difference, error) {
	old, err := layout.FactsOf(before)
	if err != nil {
		return difference{}, err
	}
	adopted, err := layout.ReadFacts(after, after.Cursor())
	if err != nil {
		return difference{}, err
	}

	a := adoption{
		Permit:     p,
		head:       protocol.Moment{Revision: old.Cursor.Revision(), UnixNano: old.LastMessage().UnixNano},
		missedTo:   layout.Doubt(old.Audit),
		permitted:  n.LogWritten,
		hasEvicted: layout.Doubt(adopted.Audit) != 0,
	}
	if adopted.Log.CreatedUnixNano != old.Log.CreatedUnixNano {
		a.newLog = adopted.Log.CreatedUnixNano
	}

	x := comparison{Config: c, before: before, maxAge: int64(old.Log.AgeLimit)}
	x.evidence.adoption = a
	if err := eachPair(ctx, before, after, x.visit); err != nil {
		return difference{}, err
	}

	d := difference{Changes: x.changes}
	if n.LogChanged && !d.None() {
		lookup, cancel := context.WithTimeout(ctx, lookupTime)
		defer cancel()
		d.further = x.evidence.further(func(key string) int64 { return c.lastWritten(lookup, key) })
	}
	return d, ctx.Err()
}

// lastWritten returns the time of a key's last message in the log. It returns 0 if there is none, and also if the log
// does not say, so that a failure can't hide a loss.
func (c *Config) lastWritten(ctx context.Context, key string) int64 {
	if c.Bucket == nil {
		return 0
	}

	last, err := c.Bucket.Entry(ctx, key)
	if err != nil {
		return 0
	}
	return last.UnixNano
}

// visit takes a key's row before and after the adoption. One of them is nil if the key had no row then.
func (x *comparison) visit(storeKey []byte, was, now *store.Record) error {
	key := store.NATSKey(storeKey)
	if was != nil && now != nil && isSame(was, now) {
		x.evidence.add(key, was, now)
		return nil
	}

	row := cmp.Or(was, now)
	u := kv.Update{Key: key, Op: kv.OpPut, Value: row.Value, ContentType: row.ContentType}
	if x.OfSession != nil && x.OfSession(&u) {
		return nil
	}

	switch {
	case was == nil:
		x.changes.Added++
	case now == nil:
		x.changes.Removed++
	default:
		x.changes.Changed++
	}
	return x.weigh(key, was, now)
}

// weigh adds a row that differs to the evidence, unless no recovery would have kept it.
func (x *comparison) weigh(key string, was, now *store.Record) error {
	if was != nil && was.Rejected { // a restore writes the last good value, if there is one
		encoded, _, err := layout.LastGood(x.before, key)
		if err != nil || encoded == nil {
			return err
		}
		lastGood, err := store.ParseRecord(encoded)
		if err != nil {
			return err
		}
		was = &lastGood
	}

	if was != nil {
		if expired, err := x.hasExpired(key, was); expired || err != nil {
			return err
		}
	}

	x.evidence.add(key, was, now)
	return nil
}

// hasExpired reports whether the node would have removed a row of the copy by now.
func (x *comparison) hasExpired(key string, was *store.Record) (bool, error) {
	maxAge := x.maxAge
	if x.Drops == nil || !x.Drops(key) {
		if x.EndsWithTTL == nil || !x.EndsWithTTL(key) {
			return false, nil
		}
		maxAge = 0
	}
	ttl, err := store.TTLOf(x.before, key, was.Version.Seq())
	deadline := protocol.RowDeadline(was.UnixNano, int64(ttl), maxAge)
	return deadline != 0 && deadline <= time.Now().UnixNano(), err
}

// eachPair calls visit for each key that has a row in either store. A record is nil if that store has none.
func eachPair(ctx context.Context, a, b store.Getter, visit func(key []byte, a, b *store.Record) error) (err error) {
	left, err := openRows(a)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, left.it.Close()) }()

	right, err := openRows(b)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, right.it.Close()) }()

	err = errors.Join(left.next(), right.next())
	for err == nil && (left.key != nil || right.key != nil) {
		if err := ctx.Err(); err != nil {
			return err
		}

		switch order := bytes.Compare(left.key, right.key); {
		case order == 0:
			err = errors.Join(visit(left.key, &left.record, &right.record), left.next(), right.next())
		case right.key == nil, left.key != nil && order < 0:
			err = errors.Join(visit(left.key, &left.record, nil), left.next())
		default:
			err = errors.Join(visit(right.key, nil, &right.record), right.next())
		}
	}
	return err
}

// rows walks the rows of a store.
type rows struct {
	it     store.Iterator
	key    []byte // nil at the end
	record store.Record
}

func openRows(g store.Getter) (*rows, error) {
	it, err := g.Iter(store.WithPrefix([]byte{byte(store.SpaceData)}))
	return &rows{it: it}, err
}

func (r *rows) next() error {
	r.key = nil
	if !r.it.Next() {
		return r.it.Err()
	}

	value, err := r.it.Value()
	if err != nil {
		return err
	}
	r.key = r.it.Key()
	r.record, err = store.ParseRecord(value)
	return err
}
