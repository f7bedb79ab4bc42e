package fleet

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// maxRanges is how many ranges of keys a comparison has at most.
	maxRanges = 1024
	// A scan pays into its budget after each sliceBytes of keys and values.
	sliceBytes = 1 << 20
	// countShare is the inverse of the share of the time that a node spends counting its rows for status questions.
	countShare = 50
)

func storeKey(key string) []byte { return store.AppendKey(nil, store.SpaceData, key) }

// rowSum hashes a row. It never returns 0.
func rowSum(storeKey []byte, revision uint64, value []byte) uint64 {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], xxhash.Sum64(storeKey))
	binary.LittleEndian.PutUint64(b[8:], revision)
	binary.LittleEndian.PutUint64(b[16:], xxhash.Sum64(value))
	return max(xxhash.Sum64(b[:]), 1)
}

func keySum(key string, revision uint64, value []byte) uint64 {
	return rowSum(storeKey(key), revision, value)
}

// read calls fn with a snapshot.
func (r *responder) read(fn func(*runtime.Snapshot) error) error {
	s, err := r.fold.Snapshot()
	if err != nil {
		return err
	}
	return cmp.Or(fn(s), s.Close())
}

// scope returns the fold's scope, or "" for all keys.
func (r *responder) scope() string {
	var labels layout.Labels
	_ = r.read(func(s *runtime.Snapshot) (err error) { labels, err = layout.ReadLabels(s.Raw()); return err })
	if string(labels.Scope) == kv.AllKeys().String() {
		return ""
	}
	return string(labels.Scope)
}

// answerScan answers a question that reads a range of the store. Meanwhile it shows once a second that it is at work.
func (r *responder) answerScan(ctx context.Context, q request, b *budget) {
	if q.Kind == askPermit || q.Kind == askUnwritten {
		defer b.spend(ctx, time.Now())
		r.answerPermit(ctx, q)
		return
	}

	until, cancel := context.WithTimeout(ctx, holdFor)
	_ = r.fold.WaitApplied(until, kv.Revision(q.Cut)) // the cursor of a scoped fold may trail although it has every row
	cancel()
	var a answer
	visit := map[string]func(request, *answer) visitor{askSplit: splitter, askSums: summer, askList: lister}[q.Kind](q, &a)
	keyOf, sumOf := storeKey, newestSum
	if q.Served {
		keyOf, sumOf = layout.RejectionPrefix, rejectedSum
	}
	bounds := store.WithPrefix(keyOf(""))
	bounds.Lower = keyOf(q.From)
	if q.To != "" {
		bounds.Upper = keyOf(q.To)
	}
	began, shown, size := time.Now(), time.Now(), 0
	err := r.read(func(s *runtime.Snapshot) error {
		cursor := s.Cursor().Revision()
		return store.Each(ctx, s.Raw(), bounds, func(it store.Iterator) (bool, error) {
			value, err := it.Value()
			if size += len(it.Key()) + len(value); size > sliceBytes {
				b.spend(ctx, began)
				if began, size = time.Now(), 0; began.Sub(shown) > time.Second {
					shown = began
					q.reply(answer{Working: true})
				}
			}
			rev, sum, sumErr := sumOf(s.Raw(), it.Key(), value)
			return rev > q.Cut && rev <= cursor || visit(it.Key(), sum), cmp.Or(err, sumErr)
		})
	})
	if err != nil {
		a = answer{Failed: true}
	}
	q.reply(a)
	b.spend(ctx, began)
}

// newestSum returns the revision and the sum of a stored record.
func newestSum(_ store.Getter, storeKey, record []byte) (revision, sum uint64, _ error) {
	rec, bad := store.ParseRecord(record)
	if bad != nil {
		rec.Value = record // it then differs from the other nodes' record
	}
	return rec.Version.Seq(), rowSum(storeKey, rec.Version.Seq(), rec.Value), nil
}

// rejectedSum returns the revision of a rejected value, and a sum of its key and of what reads return in its place.
func rejectedSum(g store.Getter, storeKey, _ []byte) (revision, sum uint64, _ error) {
	key := store.NATSKey(storeKey)
	newest, _, err := store.RowHeader(g, key)
	if err == nil {
		_, sum, err = lastGood(g, key)
	}
	return newest.Version.Seq(), cmp.Or(sum, keySum(key, 0, nil)), err
}

// lastGood returns the revision and the sum of the row that reads return for a rejected key. Both are 0 if there is none.
func lastGood(g store.Getter, key string) (revision, sum uint64, _ error) {
	record, err := layout.Accepted(g, key)
	if err != nil || record == nil {
		return 0, 0, err
	}
	return newestSum(g, storeKey(key), record)
}

// visitor adds a row to an answer, and returns false to end the scan.
type visitor func(key []byte, sum uint64) bool

// splitter returns keys that divide the rows evenly.
func splitter(q request, a *answer) visitor {
	n, stride, size := 0, 64, 0
	return func(key []byte, _ uint64) bool {
		if n++; n%stride != 0 {
			return true
		}
		if a.Keys, size = append(a.Keys, store.NATSKey(key)), size+len(key)+sumBytes; len(a.Keys) >= maxRanges || size > q.keyRoom() {
			all := a.Keys
			a.Keys, size, stride = nil, 0, 2*stride
			for i := 1; i < len(all); i += 2 {
				a.Keys, size = append(a.Keys, all[i]), size+len(all[i])+sumBytes
			}
		}
		return true
	}
}

// summer returns a sum for each range that the question's keys bound.
func summer(q request, a *answer) visitor {
	a.Sums = make([]uint64, len(q.Keys)+1)
	bounds := make([][]byte, len(q.Keys))
	for i, key := range q.Keys {
		bounds[i] = storeKey(key)
	}
	i := 0
	return func(key []byte, sum uint64) bool {
		for i < len(bounds) && bytes.Compare(key, bounds[i]) >= 0 {
			i++
		}
		a.Sums[i] += sum
		return true
	}
}

// lister returns a page of keys with their sums.
func lister(q request, a *answer) visitor {
	size := 0
	return func(key []byte, sum uint64) bool {
		if size += len(key) + sumBytes; len(a.Keys) == maxKeys || size > q.keyRoom() && len(a.Keys) > 0 {
			a.Next = store.NATSKey(key)
			if last := len(a.Keys) - 1; last > 0 && size > q.keyRoom() { // this key does not fit as Next either
				a.Next, a.Keys, a.Sums = a.Keys[last], a.Keys[:last], a.Sums[:last]
			}
			return false
		}
		a.Keys, a.Sums = append(a.Keys, store.NATSKey(key)), append(a.Sums, sum)
		return true
	}
}

// rowCount is the latest count of the store's keys. Table.Count would make every later update cost a lookup.
type rowCount struct {
	n       atomic.Pointer[uint64]
	running atomic.Bool
	next    time.Time // guarded by running
}

// countPause returns the least time from the end of a count to the next.
func countPause(took time.Duration) time.Duration {
	return backoff.Rest(took, countShare-1, 10*time.Minute)
}

// countRows starts a count if one is due, waits briefly for it, and returns the latest result, which is nil before the first.
func (r *responder) countRows(ctx context.Context) *uint64 {
	c := &r.rows
	if !c.running.CompareAndSwap(false, true) {
		return c.n.Load()
	}
	brief, done := context.WithTimeout(ctx, 100*time.Millisecond)
	r.wg.Go(func() {
		defer done()
		defer c.running.Store(false)
		began, n := time.Now(), uint64(0)
		if began.Before(c.next) {
			return
		}
		if r.read(func(s *runtime.Snapshot) error {
			return store.Each(ctx, s.Raw(), store.WithPrefix(storeKey("")), func(store.Iterator) (bool, error) { n++; return true, nil })
		}) == nil {
			c.n.Store(&n)
		}
		c.next = time.Now().Add(countPause(time.Since(began)))
	})
	<-brief.Done()
	return c.n.Load()
}
