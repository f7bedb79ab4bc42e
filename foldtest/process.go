package foldtest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime"
)

// Process is one run of a node that a test can cut off and crash.
type Process[T any] struct {
	*fold.DB[T]

	t      testing.TB
	schema runtime.Schema[T]
	opts   []fold.Option
	link   *link
}

// Start is like [Open], for a node that the test will cut off or crash. Pass the same [Shared] to the other nodes.
func Start[T any](t testing.TB, schema runtime.Schema[T], opts ...fold.Option) *Process[T] {
	t.Helper()
	p := &Process[T]{t: t, schema: schema, opts: append([]fold.Option{Shared(), Disk()}, opts...), link: newLink()}
	p.open(t.Context())
	return p
}

func (p *Process[T]) open(ctx context.Context) {
	p.t.Helper()
	p.DB = open(ctx, p.t, p.schema, append(slices.Clone(p.opts), p.link.carryBuckets))
	p.t.Cleanup(func() {
		if p.link.isCut() { // Close would wait for the bucket
			p.link.kill()
		}
	})
}

// CutOff takes the network from the node. It serves the rows that it has, receives no updates and sends no heartbeats.
// A request waits up to a second for Reconnect, and then fails with natskv.ErrNotConnected.
func (p *Process[T]) CutOff() { p.link.setCut(true) }

// Reconnect undoes CutOff. The node notices at its next attempt.
func (p *Process[T]) Reconnect() { p.link.setCut(false) }

// Crash ends the node without another write to the bucket, so its terms and its sessions' rows last until their TTL has passed.
// The contexts of its sessions and terms end, Lead, Elect and Lock return, and the DB is closed.
// The store keeps all that was applied.
func (p *Process[T]) Crash() {
	p.t.Helper()
	p.link.kill()
	closeNode(p.t, p.Node)
}

// offlineStart bounds a start without the network. It would wait for ever if the store needs a first load.
const offlineStart = time.Minute

// Restart crashes the process if it still runs, and returns a new one with the same store and options. That one is cut off if p is.
// It has no sessions or campaigns until the test starts them.
func (p *Process[T]) Restart() *Process[T] {
	p.t.Helper()
	p.Crash()
	next := &Process[T]{t: p.t, schema: p.schema, opts: p.opts, link: newLink()}
	ctx := p.t.Context()
	if p.link.isCut() {
		next.CutOff()
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, offlineStart)
		defer cancel()
	}
	next.open(ctx)
	return next
}
