package restore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// maxExamples limits the length of Keys.Examples.
const maxExamples = 5

// Keys counts some keys, and has the first few.
type Keys struct {
	Count    uint64   `json:"count"`
	Examples []string `json:"examples,omitempty"`
}

// Add counts a key.
func (k *Keys) Add(key string) {
	k.Count++
	if len(k.Examples) < maxExamples {
		k.Examples = append(k.Examples, strings.Clone(key))
	}
}

// Share is the comparison of the keys that fold recover writes back from one store.
type Share struct {
	*Comparison
	Tally
	// JournalErr is why the journal could not be read, if so. A purged key then gets a plain delete.
	JournalErr error
}

// Tally sums up the steps of a comparison.
type Tally struct {
	Same                        uint64
	Add, Change, Delete, Unsure Keys
	// Outliving has the rows that get their whole TTL again, since their tables keep expired rows.
	Outliving Keys
	// Expiring has the rows that are written with a TTL.
	Expiring Keys
	// Outside has the keys that differ, and that fold can't write.
	Outside Keys
	// Later has all keys that were written after the loss, and Rewritten counts those that got the store's value.
	Later     []string
	Rewritten uint64
	Contested []shares.Contested
	// First is the first key that needs a write or a decision, or "".
	First string
	// Bytes is the size of the keys and values to write.
	Bytes uint64
	// AddBytes is the part of Bytes for the keys that have no message in the bucket, and NewKeys counts those.
	AddBytes, NewKeys uint64
	// Largest is the write with the largest value.
	Largest kv.BatchOp
}

// Writes returns the number of writes.
func (t *Tally) Writes() uint64 { return t.Add.Count + t.Change.Count + t.Delete.Count }

// fewRewritten is how many rows writers may well repeat on their own, however few other keys they write.
const fewRewritten = 5

// SeemsWrittenBack reports whether the rows that were written again with the store's values look like those of a
// restore, and not like the work of writers. In a bucket from a backup, a restore writes only a few rows.
func (t *Tally) SeemsWrittenBack(fromBackup bool) bool {
	isMostOfShare := 2*t.Rewritten > t.Same+t.Add.Count+t.Change.Count
	isMostOfWrites := t.Rewritten > fewRewritten && t.Rewritten >= uint64(len(t.Later))
	return isMostOfShare || (fromBackup && isMostOfWrites)
}

// CompareShare compares the keys of a store's scope that are not others' with the bucket.
func CompareShare(
	ctx context.Context, s store.Store, b kv.Bucket, scope kv.Scope, others shares.Region,
) (*Share, error) {
	isOwn := func(key string) bool { return !others.Contains(key) }
	c, err := Compare(ctx, s, b, Options{Scope: scope, Takes: isOwn, forSwitch: true})
	if err != nil {
		return nil, err
	}

	share := &Share{Comparison: c, JournalErr: c.FindDeletes(ctx)}
	return share, share.count(ctx)
}

// Vouch makes the share write the newest values of some contested keys, which another node serves.
func (s *Share) Vouch(ctx context.Context, keys []string) error {
	if len(keys) == 0 {
		return nil
	}

	s.vouched = map[string]bool{}
	for _, key := range keys {
		s.vouched[key] = true
	}
	return s.count(ctx)
}

// Continue makes the share keep the decisions of an earlier comparison. A key that was written later then stays as it
// is, even if the bucket has evicted that write meanwhile.
func (s *Share) Continue(ctx context.Context, earlier *Share) error {
	s.vouched = earlier.vouched
	s.later = map[string]bool{}
	for _, key := range earlier.Later {
		s.later[key] = true
	}

	if len(s.vouched)+len(s.later) == 0 {
		return nil
	}
	return s.count(ctx)
}

func (s *Share) count(ctx context.Context) error {
	s.Tally = Tally{}
	return s.Each(ctx, func(step Step) error {
		s.note(step)
		return nil
	})
}

func (t *Tally) note(s Step) {
	if s.contested != nil {
		t.Contested = append(t.Contested, *s.contested)
	}
	if s.Rewritten {
		t.Rewritten++
	}

	switch s.Verdict {
	case Same:
		t.Same++
		return
	case Later:
		t.Later = append(t.Later, strings.Clone(s.Key))
		return
	case Outside:
		t.Outside.Add(s.Key)
		return
	case Owned:
		return
	case Add:
		t.Add.Add(s.Key)
	case Change:
		t.Change.Add(s.Key)
	case Delete:
		t.Delete.Add(s.Key)
	case Unsure:
		t.Unsure.Add(s.Key)
	}

	if t.First == "" {
		t.First = strings.Clone(s.Key)
	}
	t.Bytes += uint64(len(s.Key) + len(s.value.Bytes))
	if s.last.at.Revision == 0 {
		t.AddBytes += uint64(len(s.Key) + len(s.value.Bytes))
		t.NewKeys++
	}
	if (s.Verdict == Add || s.Verdict == Change) && len(s.value.Bytes) > len(t.Largest.Value) {
		t.Largest = (&plan.Change{Kind: plan.Add, Key: strings.Clone(s.Key), New: s.value}).Op()
		t.Largest.Value = slices.Clone(s.value.Bytes)
	}
	if s.value.TTL > 0 && (s.Verdict == Add || s.Verdict == Change) {
		t.Expiring.Add(s.Key)
	}
	if s.OutlivesTTL && (s.Verdict == Add || s.Verdict == Change) {
		t.Outliving.Add(s.Key)
	}
}

// WritesOutside returns a key outside a region that the share writes or deletes, or "".
func (s *Share) WritesOutside(ctx context.Context, r shares.Region) (key string, _ error) {
	if r.Covers(s.options.Scope) {
		return "", nil
	}

	err := s.Each(ctx, func(step Step) error {
		isWrite := slices.Contains([]Verdict{Add, Change, Delete}, step.Verdict)
		if key == "" && isWrite && !r.Contains(step.Key) {
			key = strings.Clone(step.Key)
		}
		return nil
	})
	return key, err
}

// agesOutSoon reports whether the max age may remove a message before the nodes have switched. They would then drop
// its row, although they keep evicted ones.
func (c *Comparison) agesOutSoon(written int64) bool {
	maxAge := c.Log.Retention.MaxAge
	if !c.options.forSwitch || maxAge <= 0 || c.Log.ServerTime.IsZero() {
		return false
	}

	left := time.Unix(0, written).Add(maxAge).Sub(c.Log.ServerTime)
	return left < shares.Lifetime(maxAge)
}

// Refusal returns the reason and the hint of an error which says that a store can't be the source of a restore. It
// returns false for any other error.
func Refusal(err error) (why, hint string, ok bool) {
	r, ok := errors.AsType[*refusal](err)
	if !ok {
		return "", "", false
	}
	return r.why, r.hint, true
}
