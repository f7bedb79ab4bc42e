package repair

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	share "github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/runtime/store"
)

// Values of Progress.Stage.
const (
	stageListing   = "listing the bucket"
	stageFetching  = "fetching an artifact"
	stageComparing = "comparing"
	stageWaiting   = "waiting for the fold"
	stageFolding   = "folding changes"
)

// countAfter is how long a stage runs before its share is estimated.
const countAfter = time.Second

// Progress holds the current stage of a repair or audit, and the number of keys processed in that stage.
type Progress struct {
	Stage string `json:"stage"`
	Keys  uint64 `json:"keys"`
	// Percent is the share of the stage that is done, and Left estimates the time for the rest. Both are 0 if unknown.
	Percent int           `json:"percent,omitempty"`
	Left    time.Duration `json:"left_ns,omitempty"`
}

// meteredSource is a Source that reports on its running Fetch, in bytes.
type meteredSource interface{ Fetched() (done, total int64) }

// progress is read while the repair runs.
type progress struct {
	keys, total atomic.Uint64

	mu    sync.Mutex
	stage string // "" between repairs
	began time.Time

	count func() uint64 // belongs to the repair; nil once total is set
}

func (p *progress) enter(stage string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys.Store(0)
	p.total.Store(0)
	p.stage, p.began, p.count = stage, time.Now(), nil
}

func (p *progress) leave() { p.enter("") }

// step counts a key. It calls p.count once the stage has turned out to be long.
func (p *progress) step() {
	if p.keys.Add(1)%checkEvery == 0 && p.count != nil && time.Since(p.began) >= countAfter {
		p.total.Store(max(p.total.Load(), p.count()))
		p.count = nil
	}
}

// countRows returns about how many rows g has in the fold's scope.
func (p *Repairer) countRows(ctx context.Context, g store.Getter, usage share.Usage) (sum uint64) {
	if usage == nil { // counting would take as long as the stage
		return 0
	}
	for _, in := range ranges(p.scope) {
		bounds := store.IterOptions{Lower: in.lower, Upper: in.upper}
		n, _ := share.Count(ctx, g, usage, bounds, nil) // the stage fails too
		sum += n
	}
	return sum
}

// Progress returns the progress of the running repair or audit, or false if none is past planning. It is safe for
// concurrent use.
func (p *Repairer) Progress() (Progress, bool) {
	p.at.mu.Lock()
	at, took := Progress{Stage: p.at.stage, Keys: p.at.keys.Load()}, time.Since(p.at.began)
	done, total := at.Keys, p.at.total.Load()
	p.at.mu.Unlock()
	if at.Stage == "" {
		return Progress{}, false
	}
	if s, ok := p.o.Source.(meteredSource); ok && at.Stage == stageFetching {
		fetched, size := s.Fetched()
		done, total = uint64(fetched), uint64(size)
	}
	if took >= countAfter {
		at.Percent, at.Left = share.Project(0, done, total, took)
	}
	return at, true
}
