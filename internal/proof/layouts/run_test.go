package layouts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
)

// shortBound ends a step that is not expected to succeed. A slow machine only makes it give up sooner.
const shortBound = 4 * time.Second

// run is one step in one world. The step may be repeated, and keeps its nodes meanwhile.
type run struct {
	*world
	t    *testing.T
	step step
	// ctx ends at the bound of this repetition, or when the leaf node's link has closed.
	ctx   context.Context
	bound time.Duration

	log      *slog.Logger
	warnings testkit.Log
	kept     map[string]any
	closers  []func() error
	measured *measurement // by the last repetition
}

func (w *world) newRun(t *testing.T, s step, bound time.Duration) *run {
	r := &run{world: w, t: t, step: s, ctx: testkit.Within(t, bound), bound: bound, kept: map[string]any{}}
	r.log = slog.New(slog.NewMultiHandler(
		testkit.Logger(t, "the nodes").Handler(),
		slog.NewTextHandler(&r.warnings, &slog.HandlerOptions{Level: slog.LevelWarn})))
	return r
}

// close closes the nodes and their connections, the newest first.
func (r *run) close() (err error) {
	for _, closer := range slices.Backward(r.closers) {
		err = errors.Join(err, closer())
	}
	r.closers = nil
	return err
}

var (
	errLinkClosed = errors.New("the leaf node's link has closed")
	errNone       = errors.New("no error")
)

// judge runs the step once, and returns an error unless it has the outcome, and has done no harm on the way.
func (r *run) judge(want outcome) error {
	ctx, cancel := context.WithTimeout(context.Background(), r.bound)
	defer cancel()
	linkClosed := func() bool { return false }
	if r.link != nil && !r.cutOff {
		dials := r.link.Accepted()
		linkClosed = func() bool { return r.link.Accepted() > dials }
		go func() {
			_ = testkit.Poll(ctx, linkClosed) // the step would only wait for its bound
			cancel()
		}()
	}
	r.ctx, r.measured = ctx, nil
	err := r.step.run(r)
	switch healthy := r.degrade == nil && want == works; {
	case linkClosed():
		return errors.Join(errLinkClosed, err)
	case !want.matches(err):
		return fmt.Errorf("%s says %q, but the step returned: %w", manualFile, want, cmp.Or(err, errNone))
	case healthy && r.unexpectedWarnings() != "":
		return fmt.Errorf("a healthy layout has logged:\n%s", r.unexpectedWarnings())
	}
	return nil
}

func (r *run) unexpectedWarnings() (text string) {
	for line := range strings.Lines(r.warnings.String()) {
		if r.step.warns == "" || !strings.Contains(line, r.step.warns) {
			text += line
		}
	}
	return text
}

// name returns a new name. All have the same length, so that rows have the same size.
func (r *run) name() string {
	r.serial++
	return fmt.Sprintf("n%05d", r.serial)
}

// connect returns a connection that stays open until the run is closed.
func (r *run) connect(url string) *nats.Conn {
	nc, err := fold.Connect(r.t.Context(), url, nats.Timeout(testkit.Patience), nats.IgnoreDiscoveredServers(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { r.log.Warn("NATS", "error", err) }))
	testkit.Must(r.t, err)
	testkit.Eventually(r.t, "a connection", nc.IsConnected)
	r.closers = append(r.closers, func() error {
		defer nc.Close()
		if n := nc.Stats().Reconnects; n > 0 {
			return fmt.Errorf("a client has reconnected %d times", n)
		}
		return nil
	})
	return nc
}

// open opens a node of the layout's kind, which the caller must close.
func open[T any](r *run, nc *nats.Conn, dir string, schema fold.Schema[T], opts ...fold.Option) (*fold.DB[T], error) {
	all := append([]fold.Option{fold.Logger(r.log), noBallast}, r.options...)
	if r.access != nil {
		all = append(all, r.access)
	}
	all = append(all, fold.KeepEvictedRows())
	return fold.Open(testkit.Context(r.t), nc, dir, schema, append(all, opts...)...)
}

func noBallast(c *fold.Config) { c.Store.BallastBytes = -1 }

// keep returns what create has returned at the run's first call with this name.
func keep[T any](r *run, name string, create func() T) T {
	if _, ok := r.kept[name]; !ok {
		r.kept[name] = create()
	}
	return r.kept[name].(T)
}

// once calls f only at the run's first call with this name.
func (r *run) once(name string, f func() error) (err error) {
	keep(r, name, func() bool {
		err = f()
		return true
	})
	return err
}

// node returns the run's node of that name, which has a connection of its own.
func node[T any](r *run, name string, schema fold.Schema[T], opts ...fold.Option) *fold.DB[T] {
	return keep(r, name, func() *fold.DB[T] {
		db, err := open(r, r.connect(r.url()), r.t.TempDir(), schema, opts...)
		testkit.Must(r.t, err)
		r.closers = append(r.closers, db.Close)
		return db
	})
}

// command runs the fold command at the layout's server.
func (r *run) command(args ...string) (string, error) {
	args = slices.Concat(args, []string{"--server", r.url(), "--timeout", r.bound.String()}, r.commandFlags)
	if r.bound == shortBound {
		return r.fold(testkit.Context(r.t), args...) // it must give up by itself
	}
	return r.fold(r.ctx, args...)
}

// giveUpEvictedRows lets new nodes start, although those of an earlier step have kept rows and are gone.
func (r *run) giveUpEvictedRows() {
	_, err := r.command("confirm", "--bucket", edge, "--yes")
	if err != nil && !strings.Contains(err.Error(), "no node has recorded that it keeps evicted rows") {
		r.t.Fatal(err)
	}
}

// await waits until ok returns true.
func (r *run) await(what string, ok func() bool) error {
	if err := testkit.Poll(r.ctx, ok); err != nil {
		return fmt.Errorf("waiting for %s: %w", what, err)
	}
	return nil
}
