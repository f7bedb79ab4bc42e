package fold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/foldprom"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Node is what a [DB] and a [Projection] have in common: a running fold, with its Status, Snapshot, WaitApplied and Close.
// It is safe for concurrent use.
type Node struct {
	*runtime.Fold
	cfg    *Config
	target foldprom.Target
	http   *foldhttp.Server
}

// Handler returns the handler of /metrics, /readyz, /livez and the status page. It is read-only and shows no values.
func (n *Node) Handler() *foldhttp.Server { return n.http }

// Handler is [Node.Handler] for several nodes, with the HTTP settings of the first.
func Handler(first *Node, others ...*Node) *foldhttp.Server {
	o := first.cfg.HTTP
	o.NoSocket, o.Logger = true, slog.New(slog.DiscardHandler) // each node has its socket, and logs its own warnings
	s := foldhttp.New(o)
	for _, n := range append([]*Node{first}, others...) {
		s.Add(n.target)
	}
	return s
}

// configure applies the options to c, after the defaults that every node has.
func configure(c *Config, opts []Option) error {
	c.KeepRetrying, c.HTTP.Ready = true, foldhttp.StaleOK
	for _, opt := range opts {
		if opt != nil {
			opt(c)
		}
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.HTTP.Logger = cmp.Or(c.HTTP.Logger, c.Logger)
	c.Store.Logger = cmp.Or(c.Store.Logger, c.Logger)
	return errors.Join(c.errs...)
}

// startNode opens the store in dir, calls start with it, opens the socket, and waits for the first load unless the store has
// completed one. An error of the watch for which missing is true ends that wait.
func startNode(ctx context.Context, dir string, c *Config, missing func(error) error, start func(runtime.Store) (*runtime.Fold, error)) (*Node, error) {
	if dir == "" {
		return nil, errors.New("no directory for the store")
	}
	loading, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	watchLost := c.Events.WatchLost
	c.Events.WatchLost = func(err error) {
		if why := missing(err); why != nil {
			giveUp(why)
		}
		if watchLost != nil {
			watchLost(err)
		}
	}
	store, err := pebblestore.Open(dir, c.Store)
	if err != nil {
		return nil, err
	}
	f, err := start(store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	n := &Node{Fold: f, cfg: c, target: foldprom.Target{Fold: f}, http: foldhttp.New(c.HTTP, f)}
	if f.Status().Resumed {
		return n, nil
	}
	if err := f.WaitHydrated(loading); err != nil {
		if ctx.Err() == nil {
			err = cmp.Or(context.Cause(loading), err)
		}
		return nil, errors.Join(fmt.Errorf("first load: %w", err), f.Close())
	}
	return n, nil
}

// Status is what a node reports of itself at one moment: how far it has followed the bucket, and what is failing.
type Status = runtime.Status
