// Package pullbudget sends the pull requests of all JetStream consumers of a connection, and bounds the bytes that they
// have requested and not yet received. nats-server closes a connection for which it has queued more than max_pending,
// 64 MiB by default.
//
// A consumer has one request open at a time. Without a known backlog it is a standing request: small, long-lived, and
// sent at once. With a backlog it is a bulk request: large, sent in turn with those of other consumers, and ended by the
// server as soon as the backlog is gone. So idle consumers and stalled readers hold nothing that others wait for.
package pullbudget

import (
	"runtime"
	"slices"
	"sync"
	"weak"

	"github.com/nats-io/nats.go"
)

// RequestBytes is the default for the largest request of one watch.
const RequestBytes = 8 << 20

const (
	// standingBytes and bulkBytes bound the open requests of each kind. A message above bulkBytes is requested alone.
	standingBytes = 8 << 20
	bulkBytes     = 16 << 20
	// minShare is the smallest share of bulkBytes, however many consumers wait.
	minShare = 256 << 10
)

// budget is the state of one connection. Its mutex also guards the connection's Pullers.
type budget struct {
	mu       sync.Mutex
	pullers  int
	standing pool
	bulk     pool
	queue    []*Puller // waiting to send a bulk request, oldest first
}

// pool counts the open requests of one kind.
type pool struct{ requests, bytes int }

// budgets maps weak.Pointer[nats.Conn] to *budget. docs/adr/fleet.md says why it is global.
var budgets sync.Map

func budgetOf(nc *nats.Conn) *budget {
	key := weak.Make(nc)
	b, found := budgets.LoadOrStore(key, new(budget))
	if !found {
		runtime.AddCleanup(nc, func(key weak.Pointer[nats.Conn]) { budgets.Delete(key) }, key)
	}
	return b.(*budget)
}

// standingShare is a fraction of what is free, so some is always left. One byte is enough: the server then ends the
// request when there is a message, and a bulk request fetches it.
func (b *budget) standingShare() int {
	return max((standingBytes-b.standing.bytes)/(b.pullers+4), 1)
}

// dispatch sends waiting bulk requests, in order, while they fit.
func (b *budget) dispatch() {
	for len(b.queue) > 0 {
		p := b.queue[0]
		share := max(bulkBytes/(b.bulk.requests+len(b.queue)+1), minShare)
		messages, bytes := p.messages, min(p.bytes, share)
		if p.nextSize > min(bytes, p.cfg.MaxRequestBytes) {
			messages, bytes = 1, p.nextSize
		}
		if b.bulk.requests > 0 && b.bulk.bytes+bytes > bulkBytes {
			return
		}
		b.queue = slices.Delete(b.queue, 0, 1)
		p.queued = false
		p.sendBulk(messages, bytes)
	}
}

// release returns what is left of a request to its pool.
func (b *budget) release(r *request) {
	r.pool.requests--
	r.pool.bytes -= r.bytes
	b.dispatch()
}

// Share returns a fair number of bytes for a request that the caller must send itself, because it cannot carry max_bytes.
// Such a request is not counted in the budget.
func (p *Puller) Share() int {
	p.b.mu.Lock()
	defer p.b.mu.Unlock()
	return bulkBytes / 2 / (p.b.pullers + 3)
}
