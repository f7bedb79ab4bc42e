package peers

import (
	"context"
	"fmt"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Server offers the rows of a stopped node's store to the running nodes, as fold confirm does.
type Server struct{ supplier *supplier }

// Serve offers the rows of s, which must be a copy after ClearDoubt, until Close. It first applies what the log has
// after the store's cursor, since a node takes no rows from a peer that is behind its own first load.
func Serve(ctx context.Context, p Peers, log kv.Watcher, s store.Store, scope kv.Scope) (*Server, error) {
	if err := applyRest(ctx, log, s, scope); err != nil {
		return nil, fmt.Errorf("read the bucket: %w", err)
	}
	facts, err := layout.FactsOf(s)
	if err != nil {
		return nil, err
	}

	settle := func(ctx context.Context, revision uint64) (settled, unmarkedTo uint64, err error) {
		settled = s.Cursor().Revision()
		if settled < revision {
			err = fmt.Errorf("fold confirm has read the bucket only up to revision %d", settled)
		}
		return settled, 0, err
	}
	from := &supplier{
		nc: p.Conn, bucket: p.Bucket, rows: s, scope: scope, keeps: func(string) bool { return true }, settle: settle,
		dropped: func() []string { return facts.Dropped }, sawTTL: func() bool { return false }, announced: func() {},
	}
	from.start()
	g, err := from.groupsOf(p.Log)
	if err != nil {
		from.stop()
		return nil, err
	}
	from.join(g)
	return &Server{supplier: from}, nil
}

// Name returns kept.Offer.Peer of its offers.
func (s *Server) Name() string { return s.supplier.name }

// Pages returns how many pages it has sent. The error is that of a user who may not offer rows.
func (s *Server) Pages() (uint64, error) {
	s.supplier.mu.Lock()
	defer s.supplier.mu.Unlock()
	if offers := &s.supplier.offers; offers.isDenied() {
		return 0, context.Cause(offers.permitted)
	}
	return s.supplier.sent.Load(), nil
}

// Close ends the offers. The store may then be closed.
func (s *Server) Close() { s.supplier.stop() }

// applyRest applies the log's current messages that are newer than the store.
func applyRest(ctx context.Context, log kv.Watcher, s store.Store, scope kv.Scope) error {
	const updatesAtOnce, bytesAtOnce = 4096, 4 << 20
	w, err := log.Open(ctx, kv.OpenRequest{Scope: scope, OnGap: kv.GapIgnored})
	if err != nil {
		return err
	}
	defer follower.CloseWatch(ctx, w)

	cursor := s.Cursor()
	applied, last := cursor.Revision(), w.Info().Last
	cursor.SeenEvicting = true
	for passed := uint64(0); passed < last; {
		d, err := w.Next(ctx, kv.Delivery{}, updatesAtOnce, bytesAtOnce)
		if err != nil {
			return err
		}

		// The operator vouches for the rows, even if the store has not seen the limit that has evicted them.
		batch := store.Batch{Ops: []store.Op{{Key: store.MetaKey(layout.MetaExpired), Delete: true}}}
		passed = max(passed, d.Frontier)
		for _, u := range d.Updates {
			passed = max(passed, u.Version.Seq())
			if u.Version.Seq() > applied && !kv.Reserved(u.Key) && u.Op != kv.OpAgedOut {
				batch.Updates, batch.Ops = append(batch.Updates, u), append(batch.Ops, store.TTLOp(&u))
			}
		}
		cursor.Version = kv.Revision(max(applied, passed))
		if err := s.Apply(ctx, &batch, cursor); err != nil {
			return err
		}
	}
	return nil
}
