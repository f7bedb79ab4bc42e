package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// A leftover is a row of a mirror whose key has no message in the origin. The origin was purged, or a cleaner removed the delete
// marker while the mirror was cut off.

const leftoverTopic = "leftovers"

// canHaveLeftovers reports whether a row that only the mirror has is a leftover. Rows that an origin evicts are a
// matter of the mirror's settings.
func canHaveLeftovers(mirror, origin *jetstream.StreamInfo) bool {
	return connected(mirror) && !otherLog(mirror, origin) && !hasLimit(&origin.Config)
}

// mayHaveLeftovers reports whether a listing is worth its cost.
func mayHaveLeftovers(mirror, origin *jetstream.StreamInfo) bool {
	return canHaveLeftovers(mirror, origin) && mirror.State.NumSubjects > origin.State.NumSubjects
}

// copies is a mirror with its origin.
type copies struct{ mirror, origin *natskv.Bucket }

func (b *Bucket) bindCopies(ctx context.Context, origin *Bucket) (c copies, err error) {
	if c.mirror, err = natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{}); err != nil {
		return c, err
	}
	c.origin, err = natskv.Bind(ctx, origin.js, origin.name, natskv.BucketConfig{})
	return c, err
}

// suspects returns the keys that have a row in the mirror and none in the origin. That includes deletes which are on their way.
func (c copies) suspects(ctx context.Context) ([]string, error) {
	keys := map[string]struct{}{}
	for k, err := range c.mirror.Keys(ctx, kv.Scope{}) {
		if err != nil {
			return nil, err
		}
		if k.TTL == 0 {
			keys[k.Key] = struct{}{}
		}
	}
	for k, err := range c.origin.Keys(ctx, kv.Scope{}) {
		if err != nil {
			return nil, err
		}
		delete(keys, k.Key)
	}
	return slices.Sorted(maps.Keys(keys)), nil
}

// fromFirstLeftover returns the keys from the first leftover on, or none.
func (c copies) fromFirstLeftover(ctx context.Context, keys []string) ([]string, error) {
	for i, key := range keys {
		if _, err := c.origin.Entry(ctx, key); err == nil {
			continue
		} else if !errors.Is(err, kv.ErrKeyNotFound) {
			return nil, err
		}
		if _, err := c.mirror.Get(ctx, key); !errors.Is(err, kv.ErrKeyNotFound) {
			return keys[i:], err
		}
	}
	return nil, nil
}

// leftovers returns keys that include all leftovers and begin with one, or none.
func (c copies) leftovers(ctx context.Context) ([]string, error) {
	keys, err := c.suspects(ctx)
	if err != nil {
		return nil, err
	}
	return c.fromFirstLeftover(ctx, keys)
}

func (b *Bucket) leftoverFinding(keys []string) Finding {
	hint := "unless the origin has lost them by mistake, in a purge, a power cut or a restore, delete them with: " +
		b.fixCommand(yesFlag)
	return b.finding(Problem, leftoverTopic, hint, "keeps rows that its origin no longer has: up to %d, such as %q", len(keys), keys[0])
}

// checkLeftovers reports a mirror's leftovers. The fix needs consent, since the mirror may have the last copy of purged rows.
func (b *Bucket) checkLeftovers(ctx context.Context, origin *Bucket, want Wanted) []Finding {
	var keys []string
	c, err := b.bindCopies(ctx, origin)
	if err == nil {
		keys, err = c.leftovers(ctx)
	}
	if err != nil {
		return []Finding{origin.unchecked(b.stream, leftoverTopic, fmt.Errorf("compare the mirror's keys with its origin's: %w", err))}
	}
	if len(keys) == 0 {
		return nil
	}
	f := b.leftoverFinding(keys)
	if want.MayEvict && len(want.Settings) == 0 { // with a setting, the consent is to that
		f.done = saying("deleted the rows of %v that its origin no longer has", b)
		f.mend = func(ctx context.Context) error { return origin.advised(c.mark(ctx, keys)) }
	}
	return []Finding{f}
}

// mark writes a delete marker for each key that has no message in the origin. Every mirror copies those.
func (c copies) mark(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if err := c.origin.Trimmer().Mark(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// A node looks for leftovers every leftoversEvery, or leftoversShare times more rarely than the servers could list for all nodes.
const leftoversEvery, leftoversShare = 5 * time.Minute, 20

// leftoverWatch is one node's search for leftovers. The zero value is ready.
type leftoverWatch struct {
	keys   []string // as last found
	listAt time.Time
}

// findings returns what is known of the mirror's leftovers. If the buckets can't be read, that is the previous result.
func (w *leftoverWatch) findings(ctx context.Context, b, origin *Bucket, ours, theirs *jetstream.StreamInfo) []Finding {
	if !mayHaveLeftovers(ours, theirs) && len(w.keys) == 0 {
		w.listAt = time.Time{}
		return nil
	}
	others := max(ours.State.Consumers-1, 0)
	spread := leftoversShare * pace.Listings(others, ours.State.NumSubjects)
	if w.listAt.IsZero() {
		w.listAt = time.Now().Add(jitter.Below(spread + 1))
	}
	if len(w.keys) == 0 && time.Now().Before(w.listAt) {
		return nil
	}
	w.listAt = time.Now().Add(pace.Jitter(max(leftoversEvery, spread)))
	if keys, err := w.read(ctx, b, origin); err == nil {
		w.keys = keys
	}
	if len(w.keys) == 0 {
		return nil
	}
	return []Finding{b.leftoverFinding(w.keys)}
}

// read lists the buckets, unless the first key that was found last time is still a leftover.
func (w *leftoverWatch) read(ctx context.Context, b, origin *Bucket) ([]string, error) {
	c, err := b.bindCopies(ctx, origin)
	if err != nil {
		return nil, err
	}
	if len(w.keys) > 0 {
		if left, err := c.fromFirstLeftover(ctx, w.keys[:1]); err != nil || len(left) > 0 {
			return w.keys, err
		}
	}
	return c.leftovers(ctx)
}
