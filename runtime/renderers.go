package fold

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/fold/follower"
	"github.com/typedfold/fold/internal/fold/settle"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// renderGrace is how long a node holds up waits for a function of Render that has ended, or that its last process ran.
// Its proxy still has the old config then. After that time, the program is taken to have dropped the function.
const renderGrace = time.Minute

// renderers has a fold's running calls of Render.
type renderers struct {
	// ranBefore is the number in the file when the fold started.
	ranBefore int

	mu  sync.Mutex
	all []*renderer
	// path is that of layout.RenderFile, or "". If anything about the file fails, the next start awaits no function.
	path           string
	saved, awaited int
	ended          int           // counts the functions that have ended
	progressed     chan struct{} // closed at the next update; nil while nobody waits
}

// expectRenderers reads how many functions the last process ran.
func (f *Fold) expectRenderers() {
	s, dir := &f.sink.renderers, f.store.Info().Path
	if _, err := os.Stat(dir); err != nil {
		return
	}
	s.path = store.SidePath(dir, layout.RenderFile)
	text, _ := os.ReadFile(s.path)
	if s.ranBefore, _ = strconv.Atoi(strings.TrimSpace(string(text))); s.ranBefore <= 0 {
		return
	}
	s.saved, s.awaited = s.ranBefore, s.ranBefore
	go func() { // a first load has no time limit, and Render is called after it
		loaded := func(s *follower.Status) (bool, error) { return s.Resumed || s.Hydrated, nil }
		_ = f.follower.WaitFor(f.running, 0, loaded) // a fold that waits for a permit may go on later
		s.endGrace(f.running, 0)
	}()
}

// endGrace stops awaiting functions after renderGrace, unless the fold stops or one more function ends before.
func (s *renderers) endGrace(running context.Context, ended int) {
	if backoff.Sleep(running, renderGrace) != nil {
		return
	}
	s.update(func() {
		if s.awaited > 0 && s.ended == ended {
			s.awaited = 0
			s.save()
		}
	})
}

func (s *renderers) save() {
	s.saved = len(s.all)
	if s.path != "" {
		_ = os.WriteFile(s.path, []byte(strconv.Itoa(s.saved)+"\n"), 0o600)
	}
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

func (s *renderers) add(r *renderer) {
	s.update(func() {
		s.all = append(s.all, r)
		if len(s.all) >= s.awaited {
			s.awaited = 0
		}
		if len(s.all) > s.saved {
			s.save()
		}
	})
}

func (s *renderers) remove(r *renderer) {
	s.update(func() {
		s.all = slices.DeleteFunc(s.all, func(other *renderer) bool { return other == r })
		replaces := func(other *renderer) bool { return slices.Equal(other.tables, r.tables) }
		if !slices.ContainsFunc(s.all, replaces) {
			s.awaited, s.ended = max(s.awaited, len(s.all)+1), s.ended+1
			go s.endGrace(r.fold.running, s.ended)
		}
	})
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
	// Awaited is true if a function has ended, or has not been started again. Err is that of one that has failed.
	Awaited bool
	Err     error
	// Progressed is closed when the result may have changed.
	Progressed <-chan struct{}
}

// Rendered reports whether the functions of Render have loaded the changes up to a revision that the tables have
// reached. With keys, only the functions of their tables count. It is for package fleet.
func (f *Fold) Rendered(revision uint64, keys ...string) Rendered {
	status := f.follower.Status()
	want := status.Position()
	want.Settled = revision

	s := &f.sink.renderers
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.progressed == nil {
		s.progressed = make(chan struct{})
	}
	result := Rendered{Serving: protocol.ServingYes, Awaited: s.awaited > 0, Progressed: s.progressed}
	if result.Awaited {
		result.Serving = protocol.ServingBehind
	}
	for _, r := range s.all {
		reads := func(key string) bool { return slices.Contains(r.tables, f.sink.table(key)) }
		if len(keys) > 0 && !slices.ContainsFunc(keys, reads) {
			continue
		}
		if serving := r.calls.Serves(want); serving > result.Serving {
			result.Serving, result.Err = serving, r.failure
		}
	}
	return result
}
