package setup

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/diverge"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
)

const (
	// A node compares its mirror with the origin every compareEvery. At a large site it does so less often, so that all nodes
	// together compare once in each compareShare. failingEvery and failingShare apply while it reports a problem.
	compareEvery, compareShare = time.Minute, 2 * time.Second
	failingEvery, failingShare = 5 * time.Second, 200 * time.Millisecond
)

// WatchMirror adds a task that compares a mirror's settings and keys with its origin's, and reports the first problem. The task
// ends once it finds that the bucket is no mirror. It changes nothing.
// It also sets the time of the tracker's routine check.
func (b *Bucket) WatchMirror(g *task.Group, tracker *diverge.Tracker) {
	w := &mirrorWatch{bucket: b, tasks: g, tracker: tracker}
	g.Add(task.Task{
		Name: "compare mirror", Part: failure.Mirror, Do: w.compare, Delay: pace.Jitter(failingEvery),
		Every: task.Pace{Least: compareEvery, Share: compareShare}, Retry: task.Pace{Least: failingEvery, Share: failingShare},
	})
}

type mirrorWatch struct {
	bucket    *Bucket
	tasks     *task.Group
	tracker   *diverge.Tracker
	counted   bool // the nodes of the site
	leftovers leftoverWatch
}

func (w *mirrorWatch) compare(ctx context.Context) (task.Next, error) {
	b := w.bucket
	if natsdial.Status(b.js.Conn()) != nats.CONNECTED {
		return task.Next{}, task.ErrSkipped
	}
	info, _ := b.info(ctx) // the fold reports a bucket that can't be read
	if info == nil {
		return task.Next{}, task.ErrSkipped
	}
	w.tasks.Fleet.Saw(info.State.Consumers)
	if info.Config.Mirror == nil {
		return task.Next{Done: true}, nil
	}
	if !w.counted { // the nodes of a site start together
		w.counted = true
		return task.After(jitter.Below(w.tasks.Stretch(task.Pace{Share: failingShare}))), nil
	}
	origin, theirs, err := b.origin(ctx, info.Config.Mirror)
	switch {
	case errors.Is(err, nats.ErrPermissionViolation):
		return task.Next{Denied: true}, nil
	case err != nil:
		return task.Next{}, task.ErrSkipped
	}
	w.tracker.Routine(info.State.LastSeq, theirs.State.LastSeq)
	findings := b.mirrorFindings(&info.Config, &theirs.Config)
	if s := w.tracker.State(); s != nil && s.Parted != "" { // its rows are no leftovers
		return task.Next{}, firstProblem(findings)
	}
	return task.Next{}, firstProblem(append(findings, w.leftovers.findings(ctx, b, origin, info, theirs)...))
}

func firstProblem(findings []Finding) error {
	for _, f := range findings {
		if f.Level == Problem {
			return refuse("with the role owner at this site, "+f.Hint, "%s", f.Text)
		}
	}
	return nil
}
