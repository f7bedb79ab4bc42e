package badrow

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/start"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// silenceLimit is how long the server may give no sign of life before its first answer.
const silenceLimit = 500 * time.Millisecond

// Answers returns nil if the log's server answers one request. It does not wait long for one that is silent.
func Answers(ctx context.Context, log kv.Watcher) error { return AnswersWithin(ctx, log, silenceLimit) }

// AnswersWithin is like Answers, with another limit for the server's silence.
func AnswersWithin(ctx context.Context, log kv.Watcher, limit time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var silent atomic.Int64
	answer := make(chan error, 1)
	go func() { // a call can block for as long as its connection dials, whatever its context
		answer <- capability.Reach(ctx, log, func() { silent.Store(0) })
	}()
	for {
		select {
		case err := <-answer:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(start.TickEvery):
			if time.Duration(silent.Add(int64(start.TickEvery))) >= limit {
				return fmt.Errorf("the server has not answered within %v", limit)
			}
		}
	}
}

// Reach returns the log's state, or false if the log has not answered within start.Patience.
func Reach(ctx context.Context, log kv.Watcher) (kv.LogInfo, bool) {
	ctx, cancel := context.WithTimeout(ctx, start.Patience)
	defer cancel()
	answer := make(chan kv.LogInfo, 1)
	go func() { // as in Answers
		for attempt := 0; ctx.Err() == nil; attempt++ {
			if info, err := log.Info(ctx); err == nil {
				answer <- info
				return
			}
			_ = backoff.Sleep(ctx, backoff.Double(50*time.Millisecond, attempt, time.Second))
		}
	}()
	select {
	case info := <-answer:
		return info, true
	case <-ctx.Done():
		return kv.LogInfo{}, false
	}
}
