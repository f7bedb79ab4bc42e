package fleet

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/kv"
)

// An asker reads the roster message by message, since an account may have no consumer to spare. It keeps the result, and
// afterwards reads only the heartbeats since.

const (
	// A listing is read in up to maxParts parts at once, of partEntries entries or more.
	maxParts, partEntries = 64, 4
	// listingLife is how long a listing is kept up to date before it is read anew.
	listingLife = time.Minute
)

// listing is the roster's content at one time. It is not changed once it is shared.
type listing struct {
	info kv.LogInfo
	// messages has the last message of each key, which may be a delete marker.
	messages map[string]kv.Entry
	// began and reconnects are from the last complete reading.
	began      time.Time
	reconnects uint64
}

// prefetch reads the roster in the background, unless it has done so before. The next read reports any failure.
func (r *roster) prefetch(ctx context.Context) {
	done := make(chan struct{})
	if !r.prefetched.CompareAndSwap(nil, &done) {
		return
	}
	go func() {
		defer close(done)
		_, _, _ = r.refresh(ctx)
	}()
}

// read returns the roster's entries.
func (r *roster) read(ctx context.Context) ([]entry, kv.LogInfo, error) {
	if done := r.prefetched.Load(); done != nil {
		select {
		case <-*done:
		case <-ctx.Done():
		}
	}
	return r.refresh(ctx)
}

func (r *roster) refresh(ctx context.Context) (entries []entry, info kv.LogInfo, err error) {
	if info, err = r.Info(ctx); err != nil {
		return nil, info, r.explain(err)
	}
	old := r.listed.Load()
	l, err := r.list(ctx, old, info)
	if err == nil && l != old {
		err = r.checkSame(ctx, info.Created)
	}
	if err != nil {
		r.listed.Store(nil)
		return nil, info, r.explain(err)
	}
	r.listed.Store(l)
	for _, m := range l.messages {
		if m.Op == kv.OpPut && !kv.Reserved(m.Key) {
			entries = append(entries, parseEntry(m))
		}
	}
	return entries, info, nil
}

// checkSame returns errReplaced unless the roster is still the one that was created at a time.
func (r *roster) checkSame(ctx context.Context, created time.Time) error {
	now, err := r.Info(ctx)
	if err == nil && !now.Created.Equal(created) {
		return errReplaced
	}
	return err
}

// list returns a listing that is at least as new as info. old may be nil.
func (r *roster) list(ctx context.Context, old *listing, info kv.LogInfo) (*listing, error) {
	l := &listing{info: info, messages: map[string]kv.Entry{}, began: time.Now(), reconnects: r.js.Conn().Stats().Reconnects}
	if old == nil || !old.info.Created.Equal(info.Created) || old.info.Last > info.Last || old.reconnects != l.reconnects {
		if err := r.begin(ctx, l); err != nil {
			return nil, err
		}
		return l, r.addSince(ctx, l, 0)
	}
	switch {
	case time.Since(old.began) > listingLife:
	case old.info.Last == info.Last && old.info.Messages == info.Messages:
		return old, nil
	default:
		updated := *old
		updated.info, updated.messages = info, maps.Clone(old.messages)
		err := r.addSince(ctx, &updated, old.info.Last)
		if err != nil || uint64(len(updated.messages)) == updated.info.Subjects { // a key that was purged leaves no message
			return &updated, err
		}
	}
	return l, r.addSince(ctx, l, 0)
}

// begin checks that the roster is ours and complete, and prepares its first listing.
func (r *roster) begin(ctx context.Context, l *listing) error {
	var complete errgroup.Group
	created := l.info.Created
	complete.Go(func() (err error) {
		if err = r.set.CheckComplete(ctx, created); err == nil {
			l.info, err = r.Info(ctx) // a move may have finished since the first one
		}
		return err
	})
	found, err := r.set.Find(ctx, sidebucket.Roster)
	if err == nil {
		r.maxBytes.Store(found.Info.Config.MaxBytes)
	}
	return cmp.Or(err, complete.Wait())
}

// addSince adds the messages after a revision. A key that is written meanwhile moves to the end, so it goes on until the
// listing has each key of one state of the roster.
func (r *roster) addSince(ctx context.Context, l *listing, after uint64) error {
	for {
		messages, err := r.inParts(ctx, after, l.info)
		if err != nil {
			return err
		}
		for _, e := range messages {
			l.messages[e.Key] = e
		}
		// No message has moved if the reads have found as many as the roster had, or one for each revision.
		if found := uint64(len(messages)); found == l.info.Messages || found == l.info.Last-after {
			return nil
		}
		info, err := r.Info(ctx)
		switch {
		case err != nil:
			return err
		case !info.Created.Equal(l.info.Created) || info.Last < l.info.Last:
			return errReplaced
		}
		after, l.info = l.info.Last, info
	}
}

// inParts returns the messages after a revision, up to the end in info.
func (r *roster) inParts(ctx context.Context, after uint64, info kv.LogInfo) ([]kv.Entry, error) {
	// The entries of running nodes are among the last revisions. The first part also has all before those.
	recent := min(info.Last-after, 2*info.Messages)
	count := min(recent/partEntries+1, maxParts)
	parts := make([][]kv.Entry, count)
	g, failed := errgroup.WithContext(ctx)
	for i := range count {
		from, to := after, info.Last-recent+recent*(i+1)/count
		g.Go(func() (err error) {
			parts[i], err = r.between(failed, from, to)
			return err
		})
		after = to
	}
	err := g.Wait()
	return slices.Concat(parts...), err
}

// between returns the messages after one revision and up to another.
func (r *roster) between(ctx context.Context, after, last uint64) (all []kv.Entry, err error) {
	for after < last {
		e, err := r.after(ctx, after)
		if e.Key == "" || e.Version.Seq() > last {
			return all, err
		}
		all, after = append(all, e), e.Version.Seq()
	}
	return all, nil
}

// after returns the first message after a revision. It is zero if there is none.
func (r *roster) after(ctx context.Context, revision uint64) (kv.Entry, error) {
	e, err := r.EntryFrom(ctx, revision+1)
	if errors.Is(err, kv.ErrKeyNotFound) {
		return kv.Entry{}, nil
	}
	return e, err
}
