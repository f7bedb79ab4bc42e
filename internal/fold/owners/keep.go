package owners

import (
	"context"
	"time"

	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/nats/pace"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// keeper is a heartbeat bucket that has settings on a server.
type keeper interface {
	Keep(*task.Group)
}

// Keep adds a task that keeps the settings of the heartbeat bucket in line with those of b, once it exists.
func Keep(g *task.Group, b Bucket) {
	tries := 0
	find := func(ctx context.Context) (task.Next, error) {
		beats, err := b.Heartbeats(ctx, false)
		if err != nil { // the session or the campaign reports it
			tries++
			return task.After(pace.Jitter(backoff.Double(time.Second, tries, task.DeniedPause))), err
		}
		if k, ok := beats.(keeper); ok {
			k.Keep(g)
		}
		return task.Next{Done: true}, nil
	}
	g.Add(task.Task{Name: "find heartbeats", Do: find, Delay: pace.Jitter(time.Second)})
}
