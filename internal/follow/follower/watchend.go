package follower

import (
	"errors"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// WatchEnd describes the end of a watch that had caught up. It tells fold recover whether the node was following its
// bucket when that was lost. Its times are the local clock's.
type WatchEnd struct {
	// Heard is when the watch opened, or when the cursor last moved. Ended is when the watch ended.
	Heard, Ended time.Time
	// BehindSince is Status.BehindSince at that end.
	BehindSince time.Time
	// Noticed is when the follower first learned afterwards that the bucket was gone, re-created or restored, or zero.
	Noticed time.Time
	// Fenced is true if the bucket had a fence.
	Fenced bool
}

// noteWatchEnd sets LastWatch for the watch that has just ended with err. A paused process has not been following.
func (f *Follower) noteWatchEnd(err error) {
	s := f.Status()
	if !s.passedHead() || s.watch == nil || errors.Is(err, bucket.ErrPaused) {
		return
	}

	end := WatchEnd{Heard: s.watch.at, Ended: time.Now(), BehindSince: s.BehindSince}
	if s.LastApply.After(end.Heard) {
		end.Heard = s.LastApply
	}
	end.Fenced = f.log.latest.Load().info.Fenced
	f.draft.LastWatch = end
}

// noteLoss sets Noticed if err is the first sign that the bucket was lost.
func (e *WatchEnd) noteLoss(err error) {
	hasChanged := errors.Is(err, kv.ErrLogReplaced) || errors.Is(err, kv.ErrLogRewound)
	isLost := hasChanged || errors.Is(err, kv.ErrBucketNotFound)
	if isLost && e.Noticed.IsZero() {
		e.Noticed = time.Now()
	}
}
