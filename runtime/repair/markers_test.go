package repair

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// scriptedLog lists the given messages. It reports the same number of keys and the same head before and after that,
// except that messages above the head move it.
type scriptedLog struct {
	opens
	keys, head uint64
	messages   iter.Seq[kv.KeyVersion]
}

func (l *scriptedLog) Info(context.Context) (kv.LogInfo, error) {
	return kv.LogInfo{Created: time.Unix(1, 0), First: 1, Last: l.head, Messages: l.keys, Subjects: l.keys}, nil
}

func (l *scriptedLog) LastVersions(context.Context, kv.Scope) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		for k := range l.messages {
			l.head = max(l.head, k.Version.Seq())
			if !yield(k, nil) {
				return
			}
		}
	}
}

func (l *scriptedLog) Entry(context.Context, string) (kv.Entry, error) {
	return kv.Entry{}, kv.ErrKeyNotFound
}

func listedAt(key string, op kv.Op, revision uint64) kv.KeyVersion {
	return kv.KeyVersion{Key: key, Op: op, Version: kv.Revision(revision)}
}

// comparisons are the ways to compare a fold at a cursor with a listing.
var comparisons = map[string]func(context.Context, *Repairer, kv.Cursor, *Report) error{
	"audit": func(ctx context.Context, p *Repairer, at kv.Cursor, r *Report) error {
		_, err := p.Audit(ctx, AuditRequest{
			Cursor:      at,
			Owed:        kv.PendingAudit{}.Add(kv.AuditMarkers, at.Revision()),
			Tables:      Tables{Mirror: true, Kind: func(string) protocol.RowKind { return protocol.RowMirrored }},
			WaitApplied: func(context.Context, uint64) error { return nil },
		}, r)
		return err
	},
	"relist": func(ctx context.Context, p *Repairer, at kv.Cursor, r *Report) error {
		_, err := p.Repair(ctx, Request{Cause: protocol.CauseExpired, Cursor: at, Tables: Tables{Mirror: true}}, r)
		return err
	},
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestListingDoesNotHoldTheKeysOfOldMarkers(t *testing.T) {
	const markers, keyBytes = 15_000, 500
	ops := []kv.Op{kv.OpDelete, kv.OpPurge, kv.OpAgedOut}

	for name, compare := range comparisons {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, "logstore")
			apply(t, s, kv.CursorAt(markers+1), kv.Update{Key: "row", Op: kv.OpPut, Version: kv.Revision(1)})

			var grown int64
			log := &scriptedLog{keys: markers + 1, head: markers + 1}
			log.messages = func(yield func(kv.KeyVersion) bool) {
				before := liveHeap()
				more := yield(listedAt("row", kv.OpPut, 1))
				for i := 0; more && i < markers; i++ {
					more = yield(listedAt(fmt.Sprintf("gone.%0*d", keyBytes, i), ops[i%len(ops)], uint64(i+2)))
				}
				grown = liveHeap() - before
			}

			var r Report
			p := New(log, s, &countingFolder{}, kv.AllKeys(), Options{Scratch: t.TempDir()})
			if err := compare(testkit.Context(t), p, s.Cursor(), &r); err != nil {
				t.Fatal(err)
			}

			if r.Listed != markers+1 || r.Deleted != 0 {
				t.Errorf("listed %d keys and deleted %d rows, want %d and 0", r.Listed, r.Deleted, markers+1)
			}
			// The sorter's first block and a batch of markers take 1.5 MiB. The keys of one kind would add 2.5.
			if limit := int64(3 << 20); grown > limit {
				t.Errorf("the heap grew by %d bytes, want at most %d", grown, limit)
			}
		})
	}
}

// The bucket has the keys "a.gone" and "a.row", and ends at revision 5. The fold has "a.row" at revision 1.
func TestOldMarkersCountAsListed(t *testing.T) {
	row := listedAt("a.row", kv.OpPut, 1)
	marker := listedAt("a.gone", kv.OpDelete, 2)

	for name, c := range map[string]struct {
		listed      []kv.KeyVersion
		implausible bool
		deleted     uint64
	}{
		"complete":                {listed: []kv.KeyVersion{row, marker}},
		"complete, written again": {listed: []kv.KeyVersion{row, marker, listedAt("a.gone", kv.OpPut, 6)}},
		"lacks the marker":        {listed: []kv.KeyVersion{row}, implausible: true},
		"lacks the row":           {listed: []kv.KeyVersion{marker}, implausible: true},
		"a replica that lags lists the row before its marker": {
			listed:  []kv.KeyVersion{row, marker, listedAt("a.row", kv.OpDelete, 3)},
			deleted: 1,
		},
	} {
		for how, compare := range comparisons {
			t.Run(name+"/"+how, func(t *testing.T) {
				s := openStore(t, "logstore")
				apply(t, s, kv.CursorAt(5), kv.Update{Key: row.Key, Op: kv.OpPut, Version: row.Version})
				log := &scriptedLog{keys: 2, head: 5, messages: slices.Values(c.listed)}

				var r Report
				p := New(log, s, &countingFolder{}, kv.AllKeys(), Options{Scratch: t.TempDir()})
				err := compare(testkit.Context(t), p, s.Cursor(), &r)

				_, implausible := errors.AsType[*ImplausibleListingError](err)
				if implausible != c.implausible || err != nil && !implausible {
					t.Fatalf("got the error %v, want an implausible listing: %v", err, c.implausible)
				}
				if r.Deleted != c.deleted {
					t.Errorf("deleted %d rows, want %d", r.Deleted, c.deleted)
				}
			})
		}
	}
}
