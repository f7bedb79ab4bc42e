package node

import (
	"context"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// Session is an open append session. Its batches are admitted in the order of Submit, under the token that opened it. It
// ends with its leader. It is not safe for concurrent use.
type Session struct{ s session }

// OpenSession opens a session under a fencing token, or none if it is "". A wrong token fails with nova.CodeFenced.
func (s *Stream) OpenSession(ctx context.Context, token string) (*Session, error) {
	if err := nova.CheckToken(token); err != nil {
		return nil, err
	}
	var opened session
	err := s.withLeader(ctx, func(p leaderClient) (err error) {
		opened, err = p.open(ctx, token)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &Session{opened}, nil
}

// Tail returns the committed tail at the time the session was opened.
func (s *Session) Tail() nova.Position { return s.s.Tail() }

// Submit passes a batch to the leader. done is called once, on another goroutine, and must not block. Acknowledgments arrive
// in submission order. An error means that the batch was not submitted. Later batches then fail with nova.CodeUnavailable,
// because they must not be stored without it.
func (s *Session) Submit(ctx context.Context, records []nova.Record, match *uint64, done func(sequencer.Result)) error {
	return s.s.Submit(ctx, records, match, done)
}

// Over returns a channel that is closed when the session can admit no more batches: it is fenced out, or its leader has
// stopped or is unreachable. Batches admitted earlier still get their results.
func (s *Session) Over() <-chan struct{} { return s.s.Over() }

// Err returns nil while the session is open, and then an error with nova.CodeFenced or nova.CodeUnavailable.
func (s *Session) Err() error { return s.s.Err() }

// Close ends the session. It does not cancel submitted batches.
func (s *Session) Close() { s.s.Close() }
