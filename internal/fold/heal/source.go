package heal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
)

const (
	// A node concludes that it has no peers after aloneAfter and aloneAsks requests without a reply. That is time for them
	// to reconnect after an outage.
	aloneAfter, aloneAsks = 5 * time.Second, 4
	// exportWait is how long a node waits for the export of a peer. One with rows then goes on, and a new one asks again.
	exportWait = 30 * time.Second

	// downloads is how many nodes download at a time. Each has its turn for downloadTurn, or until it has finished.
	downloads, downloadTurn = 8, 30 * time.Second
	// smallArtifact is the size in bytes up to which a turn would cost the server more than the download.
	smallArtifact = 64 << 10
)

// pause returns the time before a waiting node's next look. A thousand such nodes look 170 times a second.
func pause(n int) time.Duration {
	return backoff.Shorten(backoff.Double(250*time.Millisecond, n, 8*time.Second))
}

// Source is a repair.Source that asks the node's peers for an artifact.
type Source struct {
	a      *Artifacts
	series []*series

	mu sync.Mutex
	// listed are the artifacts as of pointers. A fold with doubts looks for one all the time, and mostly finds no change.
	listed   []repair.Manifest
	pointers []string
	// damaged holds why the artifacts with these names could not be used.
	damaged map[string]error
	// aloneAt is when AskPeers last found no peer.
	aloneAt time.Time
}

// ScratchDir returns the folder in which a repair sorts.
func (s *Source) ScratchDir() string { return s.a.scratch() }

// AskPeers returns once there is an artifact that a fold at cursor can restore, or no peer that could export one.
func (s *Source) AskPeers(ctx context.Context, cursor kv.Cursor) error {
	began := time.Now()
	silent, replied := 0, began
	for n := 0; ; n++ {
		found, asked, err := s.look(ctx, cursor.Revision())
		if found || err != nil {
			return err
		}
		if silent++; asked {
			silent, replied = 0, time.Now()
		}
		wait := pause(n)
		if !asked {
			if s.alone(silent >= aloneAsks && time.Since(replied) >= aloneAfter) {
				return nil
			}
			wait = min(wait, aloneAfter/2)
		} else if time.Since(began) > exportWait {
			return errNoExport
		}
		if err := backoff.Sleep(ctx, wait); err != nil {
			return err
		}
	}
}

var errNoExport = fmt.Errorf("a peer was asked for an artifact, and has not published one in %v; its log says why if the export failed", exportWait)

// alone reports whether the node has no peers now, or had none for the repair just before this one.
func (s *Source) alone(now bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now {
		s.aloneAt = time.Now()
	}
	return time.Since(s.aloneAt) < aloneAfter
}

// look reports whether there is an artifact to restore. If there is none, or a peer can export a better one, it asks for that.
func (s *Source) look(ctx context.Context, revision uint64) (found, asked bool, err error) {
	info, err := s.a.Log.Info(ctx)
	if err != nil {
		return false, false, err
	}
	log, doubtful := transport.End(info).Log, false
	for _, from := range s.series {
		n, err := s.a.newest(ctx, from, log)
		if err != nil {
			return false, false, err
		}
		usable, err := s.usable(ctx, n, revision, info)
		if err != nil {
			return false, false, err
		}
		if usable && n.doubt == 0 {
			return true, false, nil
		}
		groups := []string{group(0)}
		if doubtful = doubtful || usable; !doubtful {
			groups = slices.Compact(append(groups, group(n.doubt), anyPeer))
		}
		for _, g := range groups {
			if asked, err := s.a.ask(ctx, from, log, g, n.name); asked || err != nil {
				return false, asked, err
			}
		}
	}
	return doubtful, false, nil
}

// usable opens a watch after the artifact, since the log's bounds show neither a lost tail nor every eviction.
func (s *Source) usable(ctx context.Context, n newest, revision uint64, info kv.LogInfo) (bool, error) {
	if !n.restores(revision, info) || s.damage(n.name) != nil {
		return false, nil
	}
	w, err := s.a.Log.Open(ctx, n.resume)
	if errors.Is(err, kv.ErrCursorExpired) || errors.Is(err, kv.ErrLogRewound) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, w.Close(ctx)
}

func (s *Source) damage(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged[name]
}

// Candidates implements repair.Source.
func (s *Source) Candidates(ctx context.Context) ([]repair.Manifest, error) {
	var pointers []string
	for _, from := range s.series {
		n, err := s.a.newest(ctx, from, 0)
		if err != nil {
			return nil, err
		}
		pointers = append(pointers, n.name)
	}
	s.mu.Lock()
	all, known := s.listed, slices.Equal(s.pointers, pointers)
	s.mu.Unlock()
	if known {
		return all, nil
	}
	all = nil
	for i, from := range s.series {
		if pointers[i] == "" {
			continue
		}
		some, err := from.Candidates(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed, s.pointers = all, pointers
	return all, nil
}

// Fetch implements repair.Source. The first failure of a damaged artifact is transient, so that the peers are asked for another.
func (s *Source) Fetch(ctx context.Context, m repair.Manifest) (repair.Artifact, error) {
	if err := s.damage(m.ID); err != nil {
		return nil, err
	}
	from := s.series[0]
	if m.Scope.IsAll() {
		from = s.series[len(s.series)-1]
	}
	done, err := s.awaitTurn(ctx, from)
	if err != nil {
		return nil, err
	}
	defer done()
	fetched, err := from.Fetch(ctx, m)
	if err == nil {
		return fetched, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pointers = nil; errors.Is(err, repair.ErrArtifactInvalid) { // or it may have been pruned
		s.damaged[m.ID], err = err, errors.New(err.Error())
	}
	return nil, err
}

// awaitTurn waits until this node may download. If the turns can't be read, as after the loss of NATS's disks, it has one.
func (s *Source) awaitTurn(ctx context.Context, from *series) (done func(), err error) {
	if g, _, err := from.Transport.Pointer(ctx); err != nil || g.Manifest.PackedSize() <= smallArtifact {
		return func() {}, err
	}
	for n := 0; ; n++ {
		turn, err := s.a.lease(s.a.turns, fmt.Sprint("download.", rand.N(downloads)))
		if err != nil {
			return nil, err
		}
		guard, won, err := turn.TryAcquire(ctx, downloadTurn)
		switch {
		case err != nil:
			return func() {}, ctx.Err()
		case won:
			return func() { _, _ = guard.Abandon(ctx) }, nil // it expires otherwise
		}
		if err := backoff.Sleep(ctx, pause(n)); err != nil {
			return nil, err
		}
	}
}
