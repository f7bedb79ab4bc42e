package setup

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
)

// checkNotSide returns an error if the bucket is another bucket's side bucket. info is nil if the bucket is absent.
func (b *Bucket) checkNotSide(info *jetstream.StreamInfo) error {
	if info == nil {
		return nil
	}
	if use, isSide := sidebucket.UseOf(b.name, info.Config.Description); isSide {
		return refuse(sidebucket.RowsHint, "%v %s", b, use.Danger())
	}
	return nil
}

// sideUseFindings reports a bucket that is another bucket's side bucket.
func (b *Bucket) sideUseFindings(info *jetstream.StreamInfo) []Finding {
	if err := b.checkNotSide(info); err != nil {
		return []Finding{{Level: Problem, Subject: b.stream, Topic: "name", Text: err.Error(), Hint: sidebucket.RowsHint}}
	}
	return nil
}

// WatchSideUse adds a task that reports a problem while the node has rows from another bucket's side bucket. The task
// ends once it finds that the bucket is none. A node whose bucket has an ordinary name gets no task.
func (b *Bucket) WatchSideUse(g *task.Group, hasRows func() bool) {
	if !sidebucket.HasSuffix(b.name) {
		return
	}

	check := func(ctx context.Context) (task.Next, error) {
		if natsdial.Status(b.js.Conn()) != nats.CONNECTED {
			return task.Next{}, task.ErrSkipped
		}
		info, _ := b.info(ctx) // the fold reports a bucket that can't be read
		if info == nil {
			return task.Next{}, task.ErrSkipped
		}

		g.Fleet.Saw(info.State.Consumers)
		danger := b.checkNotSide(info)
		if danger == nil || !hasRows() {
			return task.Next{Done: danger == nil}, nil
		}
		return task.Next{}, danger
	}
	g.Add(task.Task{
		Name: "check name", Part: failure.Settings, Do: check,
		Every: task.Pace{Least: time.Minute, Share: compareShare}, Wake: []*task.Signal{&g.Changed},
	})
}
