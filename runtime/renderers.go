package runtime

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// A wait covers the calls of Render that are running, except that one made from Render skips those that are waiting
// too. If the last process ran Render outside a term, it also awaits the first such call, for up to renderGrace.

// renderGrace is how long a program may take from Open to Render. After that, it is taken to have dropped Render.
const renderGrace = 10 * time.Second

// inTerm is the key of a value in the context of a term.
type inTerm struct{}

// renderers has a fold's running calls of Render.
type renderers struct {
	// ranBefore is true if the file was there when the fold started.
	ranBefore bool

	mu  sync.Mutex
	all []*renderer
	// path is that of layout.RenderFile, or "". If anything about the file fails, the next start awaits no function.
	path       string
	awaited    bool
	progressed chan struct{} // closed at the next update; nil while nobody waits
}

// expectRenderers reads whether the last process ran Render.
func (f *Fold) expectRenderers() {
	s, dir := &f.sink.renderers, f.store.Info().Path
	if _, err := os.Stat(dir); err != nil {
		return
	}
	s.path = store.SidePath(dir, layout.RenderFile)
	if text, _ := os.ReadFile(s.path); len(text) == 0 || text[0] == '0' { // an earlier release wrote a count
		return
	}
	s.ranBefore, s.awaited = true, true
	go func() { // Open has no time limit, and Render is called after it
		hydrated := func(s *follower.Status) (bool, error) { return s.Hydrated, nil }
		_ = f.follower.WaitFor(f.running, 0, hydrated) // a fold that waits for a permit may go on later
		if backoff.Sleep(f.running, renderGrace) != nil {
			return
		}
		s.update(func() {
			if s.awaited {
				s.awaited = false
				_ = os.Remove(s.path)
			}
		})
	}()
}

// update calls change with the mutex held, and wakes those who wait for a function.
func (s *renderers) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	if s.progressed != nil {
		close(s.progressed)
		s.progressed = nil
	}
}

// add registers a call of Render with its context.
func (s *renderers) add(ctx context.Context, r *renderer) {
	s.update(func() {
		s.all = append(s.all, r)
		if ctx.Value(inTerm{}) != nil { // another node may lead after a restart
			return
		}
		if s.path != "" {
			_ = fileowner.WriteFile(s.path, []byte("1\n"))
		}
		s.awaited = false
	})
}

func (s *renderers) remove(r *renderer) {
	s.update(func() { s.all = slices.DeleteFunc(s.all, func(other *renderer) bool { return other == r }) })
}

// wake tells each renderer of a commit that has changed one of its tables. It does not wait.
func (s *renderers) wake(batches []*follower.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.all {
		if !slices.ContainsFunc(r.tables, func(t *table) bool { return t.changedBy(batches) }) {
			continue
		}
		before := r.fold.follower.Status() // it does not have this commit yet
		r.calls = r.calls.Changed(before.Position())
		if slices.ContainsFunc(batches, (*follower.Batch).Corrects) { // no earlier snapshot has those old revisions
			r.calls = settle.RenderCalls{}
		}
		select {
		case r.changed <- struct{}{}:
		default:
		}
	}
}

// Rendered is the result of Fold.Rendered.
type Rendered struct {
	// Serving is ServingYes, ServingBehind or ServingFailed.
	Serving protocol.Serving
	// Awaited is true if the node has just restarted, and has yet to call Render. Err is that of a function whose last
	// call has failed. With ServingBehind, a retry may still load the changes.
	Awaited bool
	Err     error
	// Progressed is closed when the result may have changed.
	Progressed <-chan struct{}
}

// Rendered reports whether the functions of Render have loaded the changes up to a revision that the tables have
// reached. With keys, only the functions of their tables count. It is for package fleet.
func (f *Fold) Rendered(revision uint64, keys ...string) Rendered {
	return f.rendered(revision, keys, false)
}

// RenderedOrWaiting is like Rendered, but skips the functions that are waiting for the fleet. It answers a wait that is
// made from Render, which would otherwise wait for itself, or for a peer that waits for it. It is for package fleet.
func (f *Fold) RenderedOrWaiting(revision uint64, keys ...string) Rendered {
	return f.rendered(revision, keys, true)
}

func (f *Fold) rendered(revision uint64, keys []string, skipWaiting bool) Rendered {
	status := f.follower.Status()
	want := status.Position()
	want.Settled = revision

	s := &f.sink.renderers
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.progressed == nil {
		s.progressed = make(chan struct{})
	}
	result := Rendered{Serving: protocol.ServingYes, Awaited: s.awaited, Progressed: s.progressed}
	if result.Awaited {
		result.Serving = protocol.ServingBehind
	}
	for _, r := range s.all {
		reads := func(key string) bool { return slices.Contains(r.tables, f.sink.table(key)) }
		concerned := len(keys) == 0 || slices.ContainsFunc(keys, reads)
		if !concerned || (skipWaiting && r.waits.Any()) {
			continue
		}
		if serving := r.serves(want); serving > result.Serving {
			result.Serving, result.Err = serving, r.failure
		}
	}
	return result
}

// serves reports whether the function has loaded the changes up to a position. If its failure is not recent, it asks
// for a retry. The caller holds the mutex of renderers.
func (r *renderer) serves(want settle.Position) protocol.Serving {
	serving := r.calls.Serves(want)
	if serving != protocol.ServingFailed {
		return serving
	}
	timedOut := errors.As(r.failure, new(renderTimeout))
	if settle.FailureIsRecent(time.Since(r.endedAt)) && !timedOut {
		return serving
	}
	select {
	case r.asked <- struct{}{}:
	default:
	}
	return protocol.ServingBehind
}
