package client

import (
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/nova"
)

// errOvertaken ends a session whose first batch was resent on the condition that the tail had not moved.
var errOvertaken = errors.New("the tail has moved before a resend")

// settleStored completes the unanswered batches that the producer's trail finds in the stream, before the new session
// c resends the others. It returns an error if the trail can't tell which are stored.
func (p *Producer) settleStored(c *connection) error {
	if p.trail == nil {
		return nil
	}
	var sent [][]nova.Digest
	p.mu.Lock()
	for _, b := range p.queue {
		if !b.resent {
			break
		}
		b.match = nil
		digests := make([]nova.Digest, len(b.records))
		for i, r := range b.records {
			digests[i] = nova.DigestOf(r.Body, r.Headers)
		}
		sent = append(sent, digests)
	}
	p.mu.Unlock()

	found, err := p.trail.Find(p.ctx, c.tail.SeqNum, sent)
	if err != nil {
		return fmt.Errorf("an answer was lost, and the stream does not show what was stored: %w", err)
	}
	p.mu.Lock()
	n := len(found.Stored)
	p.inFlight, p.queue = p.queue[:n:n], p.queue[n:]
	if found.Match != nil {
		p.queue[0].match = found.Match
	}
	p.mu.Unlock()
	for _, at := range found.Stored {
		p.completeOldest(&AppendResult{Start: Tail(at[0]), End: Tail(at[1]), Tail: c.tail}, nil)
	}
	return nil
}

// awaitsResend reports whether the oldest batch in flight has the condition of a trail. Later batches must wait for
// its result, since they would be stored even after a mismatch. The caller must hold mu.
func (p *Producer) awaitsResend() bool {
	return p.trail != nil && len(p.inFlight) > 0 && p.inFlight[0].match != nil
}
