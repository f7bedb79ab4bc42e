package restore

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// refusal is the reason why a store can't be the source of a restore.
type refusal struct{ why, hint string }

func (e *refusal) Error() string { return e.why + "; nothing was changed" }
func (e *refusal) Hint() string  { return e.hint }

type table struct {
	journal.Table
	owned bool
}

// source is a store with what it records about itself.
type source struct {
	store.Store
	tables []table
	ending journal.Ending
	// log is the creation time of the store's log. The store has applied all of it up to head, which has the
	// settled revision. On a busy or scoped node, that can be minutes behind the cursor.
	log  int64
	head protocol.Moment
	// doubt is the revision up to which values may have been evicted before the store read them.
	doubt uint64
}

// readSource returns an error unless s is a complete copy of its part of the named bucket.
func readSource(ctx context.Context, s store.Store, bucket string) (*source, error) {
	const onlyAdds = "fold put-back writes this store's rows, and overwrites and deletes nothing"
	facts, err := layout.FactsOf(s)
	switch {
	case err != nil:
		return nil, err
	case facts.Bucket == "":
		return nil, &refusal{"the store does not record its bucket", onlyAdds}
	case facts.Bucket != bucket:
		return nil, &refusal{fmt.Sprintf("the store is of bucket %q, not %q", facts.Bucket, bucket), "leave out --bucket; " + onlyAdds}
	case !facts.Loaded():
		return nil, &refusal{"the store's first load is incomplete, so it lacks rows that were not deleted", "use another node or an artifact; " + onlyAdds}
	}
	src := &source{Store: s, log: facts.Log.CreatedUnixNano, head: protocol.Moment{Revision: facts.Settled}}
	for _, sample := range facts.Log.Samples { // the last message is always among them
		src.head.UnixNano = max(src.head.UnixNano, sample.UnixNano)
	}
	if layout.Doubt(facts.Audit) != 0 {
		src.doubt = facts.Audit.At
	}
	return src, src.readTables(ctx)
}

// readTables reads the tables of the program that last had the store open.
func (s *source) readTables(ctx context.Context) (err error) {
	if s.ending, err = journal.EndingOf(s); err != nil {
		return err
	}
	return store.EachValue(ctx, s, store.MetaKey(store.MetaSchema), func(_, record []byte) error {
		lines := map[string]string{}
		for line := range strings.SplitSeq(string(record), "\n") {
			name, value, _ := strings.Cut(line, ": ")
			if value == schema.AgainUnregistered {
				return nil
			}
			lines[name] = value
		}
		owner, err := store.Meta(s, migrate.MetaOwned+lines["message"])
		s.tables = append(s.tables, table{journal.Table{Pattern: lines["key"], Drops: lines["on_age_out"] == "DROP"}, len(owner) > 0})
		return err
	})
}

// rules are what the tables that match a key have in their options.
type rules struct{ inTable, keeps, hasOwner bool }

func (s *source) rulesOf(key string) (r rules) {
	for i := range s.tables {
		if t := &s.tables[i]; t.Matches(key) {
			r = rules{inTable: true, keeps: r.keeps || !t.Drops, hasOwner: r.hasOwner || t.owned}
		}
	}
	return r
}

// owned reports whether a value belongs to a session. Every codec stores the owner field's text as it is.
func (r rules) owned(value []byte) bool { return r.hasOwner && sessions.ContainsSession(value) }

// accepted returns the last accepted record of a key whose newest one was rejected, even if it is withheld from reads.
func (s *source) accepted(key string) (r store.Record, ok bool, err error) {
	encoded, _, err := layout.LastGood(s, key)
	if err != nil || encoded == nil {
		return r, false, err
	}
	r, err = store.ParseRecord(encoded)
	return r, true, err
}

// Expiring returns a function that reports whether nodes remove the row at a key of s when its TTL ends.
func Expiring(ctx context.Context, s store.Store) (func(key string, ttl time.Duration) bool, error) {
	src := &source{Store: s}
	err := src.readTables(ctx)
	return func(key string, ttl time.Duration) bool {
		r := src.rulesOf(key)
		return ttl > 0 && r.inTable && (!r.keeps || src.ending.Ends(key, ttl))
	}, err
}

// Keeping returns a function that reports whether the node of s keeps a row after the bucket has evicted it.
func Keeping(ctx context.Context, s store.Store) (func(key string, value []byte) bool, error) {
	src := &source{Store: s}
	err := src.readTables(ctx)
	return func(key string, value []byte) bool {
		r := src.rulesOf(key)
		return !r.inTable || (r.keeps && !r.owned(value))
	}, err
}
