package exports

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// downloads is how many nodes download at a time. Each has its turn for downloadTurn, or until it has finished.
	downloads, downloadTurn = 8, 30 * time.Second
	// smallArtifact is the size in bytes up to which a turn would cost the server more than the download.
	smallArtifact = 64 << 10
)

// Source is a repair.Source with the artifacts that the node's fleet has published.
type Source struct {
	a      *Artifacts
	scope  kv.Scope
	series []*series

	mu sync.Mutex
	// damaged holds why the artifacts with these names could not be used.
	damaged map[string]error
}

// ScratchDir returns the folder in which a repair sorts.
func (s *Source) ScratchDir() string { return s.a.scratch() }

// HasPeer reports whether a running node offers the rows of the node's scope.
func (s *Source) HasPeer(ctx context.Context) bool {
	info, err := s.a.Log.Info(ctx)
	if err != nil {
		return false
	}
	offers, _ := s.a.offers(ctx, s.scope, info) // a user who may not ask gets no rows either
	return len(offers) > 0
}

// note records the result of a step.
func (s *Source) note(ctx context.Context, at step, err error) {
	if ctx.Err() == nil {
		s.a.downloads.note(err, at)
	}
}

func (s *Source) damage(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged[name]
}

// Candidates implements repair.Source.
func (s *Source) Candidates(ctx context.Context) ([]repair.Manifest, error) {
	all, err := s.candidates(ctx)
	s.note(ctx, listing, err)
	if errors.Is(err, sidebucket.ErrForeign) {
		return nil, nil
	}
	return all, err
}

// seriesOf returns the series of a candidate.
func (s *Source) seriesOf(m repair.Manifest) *series {
	if m.Scope.IsAll() {
		return s.series[len(s.series)-1]
	}
	return s.series[0]
}

func (s *Source) candidates(ctx context.Context) (all []repair.Manifest, _ error) {
	if err := s.a.checkStore(ctx); err != nil {
		return nil, err
	}
	for _, from := range s.series {
		n, err := s.a.newest(ctx, from, 0)
		if err != nil {
			return nil, err
		}
		if n.name == "" {
			continue
		}
		some, err := from.Candidates(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// Fetch implements repair.Source. It downloads a damaged artifact only once.
func (s *Source) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	if err := s.damage(m.ID); err != nil {
		return nil, err
	}
	from := s.seriesOf(m)
	s.a.fetching.Add(1)
	done, err := s.awaitTurn(ctx, from)
	if err != nil {
		s.a.fetching.Add(-1)
		s.note(ctx, fetching, err)
		return nil, err
	}
	defer done()
	fetched, err := from.Fetch(ctx, m)
	s.a.downloaded.Store(nil)
	s.note(ctx, fetching, err)
	if err == nil {
		return &download{Opened: fetched.(*artifact.Opened), ctx: ctx, a: s.a}, nil
	}
	s.a.fetching.Add(-1)
	if errors.Is(err, store.ErrDiskFull) { // the fold's commits need the room
		s.a.dropDownload()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(err, repair.ErrArtifactInvalid) { // or it may have been pruned
		s.damaged[m.ID] = err
	}
	return nil, err
}

// awaitTurn waits until this node may download. If the turns can't be read, as after the loss of NATS's disks, it has one.
func (s *Source) awaitTurn(ctx context.Context, from *series) (done func(), err error) {
	if g, _, err := from.Transport.Pointer(ctx); err != nil || g.Manifest.PackedSize() <= smallArtifact {
		return func() {}, err
	}
	for n := 0; ; n++ {
		if done, ok := s.a.tryTurn(ctx); ok {
			return done, ctx.Err()
		}
		if err := backoff.Sleep(ctx, base.Pause(n)); err != nil {
			return nil, err
		}
	}
}

// tryTurn returns false if another node has the turn that it tried. After a failure, which it reports, the node may download.
func (a *Artifacts) tryTurn(ctx context.Context) (done func(), ok bool) {
	guard, err := a.acquireTurn(ctx)
	if err != nil {
		a.downloads.note(fmt.Errorf("nodes download without taking turns: %w", err), takingTurn)
		return func() {}, true
	}
	a.downloads.note(nil, takingTurn)
	return func() { _, _ = guard.Abandon(ctx) }, guard != nil // it expires otherwise
}

// acquireTurn returns nil and no error if another node has the turn.
func (a *Artifacts) acquireTurn(ctx context.Context) (*lease.Guard, error) {
	if _, err := a.side.Ensure(ctx, sidebucket.Turns); err != nil {
		return nil, err
	}
	turn, err := a.lease(a.turns, fmt.Sprint("download.", jitter.Below(downloads)))
	if err != nil {
		return nil, err
	}
	guard, _, err := turn.TryAcquire(ctx, downloadTurn)
	return guard, err
}
