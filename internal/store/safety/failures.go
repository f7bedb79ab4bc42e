package safety

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// step is a part of the keeper's work that can fail by itself.
type step int

const (
	making step = iota
	updating
	comparing
	discarding
	tidying

	stepCount
)

// describe returns the log message for a failure of the step, and the prefix of its error.
func (s step) describe() (message, prefix string) {
	switch s {
	case making:
		return "fold: can't make a safety copy; the recovery goes on without one",
			"the last recovery has no safety copy"
	case updating:
		return "fold: can't update the safety copy", "update the safety copy"
	case comparing:
		return "fold: can't compare the safety copy with the store; retrying", "compare the safety copy with the store"
	}
	return "fold: can't remove a safety copy; retrying", "remove a safety copy"
}

// failure is the error of a step's last attempt.
type failure struct {
	err error
	at  time.Time
}

// failures holds the failure of each step, or nil if its last attempt has succeeded.
type failures [stepCount]atomic.Pointer[failure]

func (f *failures) has(s step) bool { return f[s].Load() != nil }

// err returns the failures that are younger than a copy can be.
func (f *failures) err() (err error) {
	for s := range stepCount {
		if last := f[s].Load(); last != nil && time.Since(last.at) < Lifetime {
			err = errors.Join(err, last.err)
		}
	}
	return err
}

// report records the result of a step. It logs an error, unless that step has also failed within the last minute.
func (k *Keeper) report(s step, err error) {
	if err == nil {
		k.failures[s].Store(nil)
		return
	}

	message, prefix := s.describe()
	err = fmt.Errorf("%s: %w", prefix, err)
	last := k.failures[s].Swap(&failure{err, time.Now()})
	if last == nil || time.Since(last.at) > time.Minute {
		k.Log.Warn(message, "path", k.path, "err", err, "hint", "check the node's disk")
	}
}
