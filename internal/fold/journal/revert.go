package journal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Writers is the number of writes in flight. A fenced write is an atomic batch, and a stream allows 50 of those.
const Writers = 16

// slack is how much older than the requested time a restored value may be, where the node has skipped writes. Without it one
// hot key, or a restart of a few seconds, would make the node refuse the whole revert. A revision is always exact.
const slack = 30 * time.Second

// Step is what a revert does to one key.
type Step struct {
	Key string
	// Verdict is RevertWrite, or why the key is left alone.
	Verdict protocol.RevertVerdict
	// Now is the key's newest value, and Then the one to restore.
	Now, Then Value
	// Unsure is true if the key may have had a newer value than Then, which the node skipped.
	Unsure bool
	// Written is the revision of the write, or 0.
	Written uint64

	expires time.Time // when Then would have expired, if its table drops rows
	spared  bool      // the Selection leaves the key out
	undated bool      // the row was purged, and it is unknown whether that was before Until
}

// expiry returns when the row that c replaced would have gone, or zero for never.
func expiry(c *Change, log kv.LogInfo) time.Time {
	if !c.Drops {
		return time.Time{}
	}
	return agesOut(&c.Old, log)
}

// agesOut returns when a value leaves the bucket by its age, or zero for never.
func agesOut(v *Value, log kv.LogInfo) time.Time {
	life := v.TTL
	if life == 0 {
		life = log.Retention.MaxAge
	}
	if life <= 0 || !v.Exists {
		return time.Time{}
	}
	return time.Unix(0, v.Written.UnixNano).Add(life)
}

func (h *History) checkLog(log kv.LogInfo) error {
	if h.Log != 0 && h.Log != log.Created.UnixNano() || log.Last < h.Head.Revision {
		return &notCovered{fmt.Sprintf("bucket %q was re-created or rewound, or is not the store's", log.Bucket),
			"check the server; fold put-back writes the rows that a bucket has lost"}
	}
	return nil
}

// Covers returns an error unless the journal has the changes after a point. last is the log's last revision, or 0 if unknown.
func (h *History) Covers(to protocol.Point, last uint64) error {
	switch {
	case protocol.JournalCovers(h.From, h.Head, last, to):
		return nil
	case to.Before(h.From) && h.latest != "" && len(h.Tables) > 1:
		return &notCovered{fmt.Sprintf("for table %s it begins at %s, after revision %d", h.latest, Stamp(h.From.UnixNano), h.From.Revision),
			fmt.Sprintf("give the prefix of another table, or --to %d for the earliest state of all", h.From.Revision)}
	case to.Before(h.From):
		return &notCovered{fmt.Sprintf("it begins at %s, after revision %d", Stamp(h.From.UnixNano), h.From.Revision),
			fmt.Sprintf("use the store of a node whose journal is older, or --to %d for the earliest state that this one has", h.From.Revision)}
	}
	return &notCovered{fmt.Sprintf("it ends at %s, at revision %d of %d", Stamp(h.Head.UnixNano), h.Head.Revision, last),
		"use the store of a node that is up to date; if a hook fails on a row, first overwrite or delete the key that fold status names"}
}

func (h *History) skipped(c *Change) error {
	hint := fmt.Sprintf("use the store of another node, or --to %d", c.At.Revision)
	if after := c.Skip.After.Revision; after >= h.From.Revision {
		hint = fmt.Sprintf("use the store of another node, or --to %d for the state before those writes", after)
	}
	return &notCovered{fmt.Sprintf("between revisions %d and %d (%s) the node was down or behind, and missed writes, perhaps to %q",
		c.Skip.After.Revision, c.At.Revision, Stamp(c.At.UnixNano), c.Key), hint}
}

// Fenced calls send with the revision of the fence record to expect, or 0 for none.
type Fenced func(ctx context.Context, send func(ctx context.Context, fence uint64) error) error

// Write carries the plan out. A step whose key was written meanwhile becomes RevertLater. After an error, the steps that
// have no revision may or may not be written. progress is called after each write, by one goroutine at a time.
func (p *Plan) Write(ctx context.Context, b kv.Bucket, fenced Fenced, progress func(written int)) error {
	log, err := b.Info(ctx)
	if err != nil {
		return err
	}
	if err := p.h.checkLog(log); err != nil {
		return err
	}
	var mu sync.Mutex
	written := 0
	g, failed := errgroup.WithContext(ctx) // writes in flight outlast a failure, so that they are counted
	g.SetLimit(Writers)
	for _, s := range p.Steps {
		if s.Verdict != protocol.RevertWrite || failed.Err() != nil {
			continue
		}
		g.Go(func() error {
			err := s.write(ctx, b, fenced, protocol.RevertSeen{Head: p.h.Head, Row: s.Now.Written.Revision, Evicts: log.Retention.EvictsCurrentValues, First: log.First})
			if errors.Is(err, kv.ErrConflict) {
				s.Verdict = protocol.RevertLater
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				written++
				progress(written)
			}
			return err
		})
	}
	return errors.Join(g.Wait(), ctx.Err())
}

// write returns an error that matches kv.ErrConflict if the key has been written since the journal ends.
func (s *Step) write(ctx context.Context, b kv.Bucket, fenced Fenced, seen protocol.RevertSeen) error {
	last, err := b.Entry(ctx, s.Key)
	if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
		return err
	}
	seen.Last, seen.LastIsPut = protocol.Moment{Revision: last.Version.Seq(), UnixNano: last.UnixNano}, last.Op == kv.OpPut
	if !protocol.RevertMayWrite(seen) {
		return kv.ErrConflict
	}
	at := last.Version
	send := func(write func(ctx context.Context, fence uint64) (kv.Version, error)) error {
		return fenced(ctx, func(ctx context.Context, fence uint64) error {
			v, err := write(ctx, fence)
			if err == nil {
				at = v
			}
			return err
		})
	}
	put := func(v *Value, ttl time.Duration) error {
		return send(func(ctx context.Context, fence uint64) (kv.Version, error) {
			return b.Update(ctx, s.Key, v.Bytes, at, kv.PutOptions{ContentType: v.ContentType, TTL: ttl, Fence: fence})
		})
	}
	if err = nil; s.Then.Exists {
		ttl := max(s.Then.TTL, 0)
		if err = put(&s.Then, s.left(ttl)); errors.As(err, new(*kv.UnsupportedError)) && s.left(ttl) != ttl {
			err = put(&s.Then, ttl) // the bucket has a shortest TTL
		}
	} else {
		if at.IsUnknown() { // the value was evicted, and a delete can't expect that there is no message
			err = put(&s.Now, 0)
		}
		if err == nil {
			err = send(func(ctx context.Context, fence uint64) (kv.Version, error) {
				return b.Delete(ctx, s.Key, kv.DeleteOptions{At: at, Fence: fence})
			})
		}
	}
	if err == nil {
		s.Written = at.Seq()
	}
	return err
}

// left returns the rest of a TTL. A row that its table keeps gets all of it again.
func (s *Step) left(ttl time.Duration) time.Duration {
	if s.expires.IsZero() || ttl == 0 {
		return ttl
	}
	return min(max(time.Until(s.expires), time.Second), ttl)
}

// Revisions returns the first and the last revision that Write has written, or zeros.
func (p *Plan) Revisions() (first, last uint64) {
	for _, s := range p.Steps {
		if s.Written != 0 && (first == 0 || s.Written < first) {
			first = s.Written
		}
		last = max(last, s.Written)
	}
	return first, last
}
