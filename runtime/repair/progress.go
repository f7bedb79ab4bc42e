package repair

import "sync/atomic"

// Values of Progress.Stage.
const (
	stageListing   = "listing the bucket"
	stageFetching  = "fetching an artifact"
	stageComparing = "comparing"
	stageWaiting   = "waiting for the fold"
	stageFolding   = "folding changes"
)

// Progress holds the current stage of a repair or audit, and the number of keys processed in that stage.
type Progress struct {
	Stage string `json:"stage"`
	Keys  uint64 `json:"keys"`
}

// progress is read while the repair runs.
type progress struct {
	stage atomic.Pointer[string]
	keys  atomic.Uint64
}

func (p *progress) enter(stage string) {
	p.keys.Store(0)
	p.stage.Store(&stage)
}

func (p *progress) leave() { p.stage.Store(nil) }

// Progress returns the progress of the running repair or audit, or false if none is past planning. It is safe for
// concurrent use.
func (p *Repairer) Progress() (Progress, bool) {
	stage := p.at.stage.Load()
	if stage == nil {
		return Progress{}, false
	}
	return Progress{Stage: *stage, Keys: p.at.keys.Load()}, true
}
