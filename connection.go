package fold

import (
	"context"
	"log/slog"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/pace"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime"
)

// This file keeps a node from going stale unnoticed on a connection that gives up.

// closedEvery is about how often a node looks whether its connection is closed, and then dials.
const closedEvery = 5 * time.Second

// prolong makes a connection with the defaults of nats.go outlast an outage, and warns of another that would not.
func prolong(nc *nats.Conn, log *slog.Logger) {
	natsdial.Prolong(nc, func() {
		log.Warn("fold: this connection gives up during a long outage, and the node then gets no more updates; " +
			"connect with fold.Connect, or with nats.MaxReconnects(-1)")
	})
}

// reportClosed fails the node's probes once its connection is closed, and a restart would get another. Until then, a
// restart would only end the node's reads.
func reportClosed(nc *nats.Conn, f *runtime.Fold) {
	g := core.Tasks(f)
	check := func(context.Context) (task.Next, error) {
		if core.Follower(f).Status().WatchErr == nil && f.Err() == nil {
			return task.Next{Rest: closedEvery}, nil
		}
		if natsdial.Status(nc) != nats.CLOSED || !natsdial.Reachable(nc) {
			return task.Next{At: time.Now().Add(pace.Jitter(closedEvery)), Rest: closedEvery / 2}, nil
		}
		core.Follower(f).NoteConnectionClosed()
		return task.Next{Done: true}, nil
	}
	// The delay spares a program that closes its connection just before the node.
	g.Add(task.Task{
		Name: "report a closed connection", Do: check, Delay: closedEvery, Wake: []*task.Signal{&g.Changed},
	})
}
