package node

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
)

// deleted takes the place of the node's name in a message on subjectEnded, to announce that the stream may have been
// deleted. Older nodes ignore it.
const deleted = "deleted"

// checkWait is how long a check for deletion can delay failed matches, counted from its start.
const checkWait = time.Second

// check drops the stream if it was deleted or recreated.
func (s *Stream) check(ctx context.Context) {
	if errors.Is(s.log.Current(ctx), jslog.ErrNotFound) {
		s.n.drop(s)
	}
}

// retire stops serving a deleted stream, because a recreated one uses the same subject. It does not wait for the
// leader, which fails without its log.
func (s *Stream) retire() {
	s.mu.Lock()
	s.retired = true
	l, v := s.leader, s.serves
	s.mu.Unlock()
	if v != nil {
		_ = v.sub.Unsubscribe() // fails only with the connection
	}
	if l != nil {
		left, leave := context.WithCancel(context.Background())
		leave()
		_ = l.Stop(left) // does not wait
	}
}

// checkIfDue starts a check for deletion if one is due. The maintenance of a local leader counts as one.
func (s *Stream) checkIfDue(every time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()

	since := time.Since(s.checked)
	due := since > 2*every || (s.leader == nil && since > every)
	if due {
		s.startCheckLocked(every)
	}
}

// checkNow starts a check for deletion.
func (s *Stream) checkNow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startCheckLocked(s.n.o.RetainEvery)
}

func (s *Stream) startCheckLocked(timeout time.Duration) {
	wait, finish := context.WithTimeout(context.Background(), checkWait)
	s.checked = time.Now()
	s.checking = wait.Done()

	go func() {
		defer finish()
		until(nil, timeout, s.check)
	}()
}

func (s *Stream) isRetired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.retired
}

// wasDeleted reports whether a request failed on a deleted stream. A leader fails a match below its tail without
// asking the log, so that error waits for a running check.
func (s *Stream) wasDeleted(ctx context.Context, err error) bool {
	switch {
	case errors.Is(err, jslog.ErrNotFound):
		return true
	case nova.As(err, nova.CodeMissed) != nil:
		s.awaitCheck(ctx)
		return s.isRetired()
	}
	return nova.As(err, nova.CodeUnavailable) != nil && s.isRetired()
}

func (s *Stream) awaitCheck(ctx context.Context) {
	s.mu.Lock()
	checking := s.checking
	s.mu.Unlock()
	if checking == nil {
		return
	}

	select {
	case <-checking:
	case <-ctx.Done():
	}
}
