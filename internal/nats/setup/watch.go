package setup

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// A node compares its mirror with the origin every compareEvery. At a large site it does so less often, so that all nodes
	// together compare once in each compareShare. failingEvery and failingShare apply while it reports a problem.
	compareEvery, compareShare = time.Minute, 2 * time.Second
	failingEvery, failingShare = 5 * time.Second, 200 * time.Millisecond
	// deniedPause is the time for which a denied request is not repeated. The server logs each denial.
	deniedPause = time.Hour
)

// WatchMirror compares a mirror's settings and keys with its origin's until ctx ends. After each comparison it calls report with the
// first problem, or with nil. It returns once it finds that the bucket is no mirror. It changes nothing.
func (b *Bucket) WatchMirror(ctx context.Context, report func(error)) {
	nodes := 0
	var leftovers leftoverWatch
	for pause := pace.Jitter(failingEvery); backoff.Sleep(ctx, pause) == nil; {
		pause = pace.Jitter(pace.Interval(compareEvery, compareShare, nodes))
		if natsdial.Status(b.js.Conn()) != nats.CONNECTED {
			continue
		}
		info, _ := b.info(ctx) // the fold reports a bucket that can't be read
		if info == nil {
			continue
		}
		if info.Config.Mirror == nil {
			report(nil)
			return
		}
		first := nodes == 0
		nodes = max(info.State.Consumers, 1)
		if first { // the nodes of a site start together
			pause = rand.N(pace.Interval(0, failingShare, nodes))
			continue
		}
		switch origin, theirs, err := b.origin(ctx, info.Config.Mirror); {
		case errors.Is(err, nats.ErrPermissionViolation):
			report(nil)
			pause = max(pause, pace.Jitter(deniedPause))
		case err == nil:
			findings := b.mirrorFindings(&info.Config, &theirs.Config)
			problem := firstProblem(append(findings, leftovers.findings(ctx, b, origin, info, theirs)...))
			report(problem)
			if problem != nil {
				pause = pace.Jitter(pace.Interval(failingEvery, failingShare, nodes))
			}
		}
	}
}

func firstProblem(findings []Finding) error {
	for _, f := range findings {
		if f.Level == Problem {
			return refuse("with the role owner at this site, "+f.Hint, "%s", f.Text)
		}
	}
	return nil
}
