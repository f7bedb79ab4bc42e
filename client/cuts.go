package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	novav1 "github.com/typedfold/fold/gen/go/nova/v1"
)

const (
	// commonBodyLimit is nginx's default limit on a request's body. A whole session is one request.
	commonBodyLimit = 1 << 20
	// maxMergedWire bounds a merged batch on the wire, so that it fits below that limit with the opening message.
	maxMergedWire = commonBodyLimit - 4<<10
	// maxFruitless is how many sessions in a row may be cut before their first result.
	maxFruitless = 4
	// probeAfter is how long a session may take to open before the producer looks for a proxy that holds it back.
	probeAfter = 200 * time.Millisecond
)

// span is a range of bytes in a session's request, without its end.
type span struct{ from, to int64 }

func (s span) overlaps(o span) bool { return s.from < o.to && o.from < s.to }

// cuts is what a producer knows of the places where a proxy may cut its sessions.
//
// A cut loses the results of the batches in flight, and those that were stored are stored again. But a proxy with a
// limit on a request's size never passes on the whole batch that crosses the limit. So if that batch waits for the
// results of all earlier ones, the cut stores nothing twice.
type cuts struct {
	last      span // the bytes that had no result at the last cut
	fruitless int  // sessions that were cut with batches in flight since the last result
}

// mustWait reports whether a batch with the bytes at must wait until no other is in flight.
func (c cuts) mustWait(at span, conditional bool) bool {
	if c.fruitless > 0 || at.overlaps(span{commonBodyLimit, commonBodyLimit + 1}) {
		return true
	}
	return !conditional && at.overlaps(c.last) // a conditional batch is never stored twice
}

// add records a session that ended without a word from the server. It returns an error if the producer must stop.
func (c *cuts) add(unanswered span, results int, cause error) error {
	if unanswered.overlaps(c.last) { // the same cut again; one by a timeout may come a little later next time
		c.last = span{unanswered.from, max(unanswered.to, c.last.to)}
	} else {
		c.last = unanswered
	}
	if results > 0 {
		return nil
	}
	if c.fruitless++; c.fruitless < maxFruitless {
		return nil
	}
	return fmt.Errorf("%d sessions in a row were cut before their first result, the last after %d bytes (%s); "+
		"unless the network or the server has failed, raise the proxy's limit on a request's size and its timeouts "+
		"(in nginx, client_max_body_size and grpc_read_timeout; in HAProxy, timeout client and timeout server)",
		c.fruitless, unanswered.to, messageOf(cause))
}

// cutAgain reports whether several sessions in a row were cut before their first result. The producer then makes its
// longest pauses, so that a short fault of the network does not use up the sessions that it has left.
func (p *Producer) cutAgain() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cuts.fruitless > 1
}

// envelope is the size of the head that precedes each message of a session.
const envelope = 5

// size returns the bytes that b takes in a session's request.
func (b *batch) size() int64 {
	n := b.wire
	if b.match != nil {
		n += 1 + protowire.SizeVarint(*b.match)
	}
	return int64(envelope + 1 + protowire.SizeBytes(n))
}

// wireSize returns the encoded size of the records in a Batch message.
func wireSize(records []Record) (size int) {
	optional := func(n int) int {
		if n == 0 {
			return 0
		}
		return 1 + protowire.SizeBytes(n)
	}
	for i := range records {
		n := optional(len(records[i].Body))
		for _, h := range records[i].Headers {
			n += 1 + protowire.SizeBytes(optional(len(h.Name))+optional(len(h.Value)))
		}
		size += 1 + protowire.SizeBytes(n)
	}
	return size
}

// behindHTTP1 reports whether a proxy passes sessions on as HTTP/1. Such a proxy may hold a request back until its end,
// which a session never reaches. So this request ends at once, and opens nothing. Only the server's refusal of HTTP/1
// counts, so a slow link or a slow election is never taken for such a proxy.
func (c *Client) behindHTTP1(ctx context.Context) bool {
	probe := c.rpc.AppendSession(context.WithValue(ctx, corkKey{}, &cork{}))
	defer context.AfterFunc(ctx, func() { _ = probe.CloseRequest() })() // unblocks Send
	defer func() { _ = probe.CloseResponse() }()
	_ = probe.Send(&novav1.AppendSessionRequest{}) // Receive has the error
	_ = probe.CloseRequest()
	_, err := probe.Receive()
	return errors.Is(err, ErrNeedsHTTP2)
}
