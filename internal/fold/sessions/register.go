package sessions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
)

// maxRegisterPause caps the pause after a failed call of register in a session with a long TTL.
const maxRegisterPause = 30 * time.Second

// After an outage, a fleet registers one row in each resumeShare.
const resumeShare = 100 * time.Microsecond

var errRegistersAgain = errors.New("the session writes its rows again")

// call is one call of a session's register. It is the value of its context at callKey.
type call struct {
	// cancel ends that context. It does nothing after Open.
	cancel context.CancelCauseFunc
}

type callKey struct{ session *Session }

// keepRegistered calls register when that is asked for, and again after an error.
func (s *Session) keepRegistered(ctx context.Context) {
	if s.register == nil {
		return
	}
	var retry <-chan time.Time
	var last *call
	wasTaken := false
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.again:
		case <-retry:
		}
		retry = nil
		if last != nil {
			last.cancel(errRegistersAgain)
		}
		if s.resumed.Swap(false) && !elect.Sleep(ctx, jitter.Below(s.resumeSpread(ctx)+1)) {
			return
		}
		calling, c := s.newCall(ctx)
		last = c
		if calling.Err() != nil { // the next heartbeat that is stored asks again
			continue
		}
		err := s.callRegister(calling, c)
		taken := errors.Is(err, ErrTaken)
		if taken {
			s.role.Waiting()
		} else if err == nil || calling.Err() == nil {
			s.role.Registered(err)
		}
		if wasTaken && !taken { // a long wait for a name must not delay the next attempt once it is free
			failures = 0
		}
		wasTaken = taken
		if err == nil {
			failures = 0
			continue
		}
		c.cancel(fmt.Errorf("writing the session's rows failed: %w", err))
		pause := backoff.Double(min(s.ttl/retriesPerTTL, time.Second), failures, min(s.ttl, maxRegisterPause))
		retry = time.After(pace.Jitter(pause))
		failures++
	}
}

// resumeSpread returns the time over which a fleet of nodes like this one spreads its calls of register after an outage.
func (s *Session) resumeSpread(ctx context.Context) time.Duration {
	rows, nodes := s.countRows(), 1
	if watched := s.tables.watched.Load(); watched != nil {
		nodes = max(nodes, watched.Consumers)
	}
	if rows > fewRows { // the fleet may have grown since
		ctx, cancel := context.WithTimeout(ctx, s.ttl/beatsPerTTL)
		defer cancel()
		if info, err := s.tables.Bucket.Info(ctx); err == nil {
			nodes = max(nodes, info.Consumers)
		}
	}
	others := max(nodes*int(s.tables.sessions.Load())-1, 0)
	return min(time.Duration(others)*time.Duration(rows)*resumeShare, maxRegisterPause)
}

// newCall returns a call and its context. The call serves all requests until now. ctx ends with Close.
func (s *Session) newCall(ctx context.Context) (context.Context, *call) {
	select {
	case <-s.again:
	default:
	}
	c := &call{cancel: func(error) {}}
	if s.started {
		ctx, c.cancel = s.hold.child()
	}
	return context.WithValue(ctx, callKey{s}, c), c
}

func (s *Session) callRegister(ctx context.Context, c *call) error {
	s.mu.Lock()
	s.call = c
	for key, r := range s.rows {
		if r.state == rowWanted { // this call shows whether it still is
			delete(s.rows, key)
		}
	}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.call = nil
	}()
	return s.register(ctx)
}

// callOf returns the running call of register if ctx comes from it, and otherwise nil. The caller must hold mu.
func (s *Session) callOf(ctx context.Context) *call {
	if c, _ := ctx.Value(callKey{s}).(*call); c == s.call {
		return c
	}
	return nil
}
