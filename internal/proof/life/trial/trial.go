// Package trial has the events of a life that need an exact order of steps, or a bucket that the fleet does not use. Each runs in
// a process of its own, on a server of its own. Like a node, it uses the root package, and records what it sees for the judge.
package trial

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/record"
)

var trials = map[string]func(*trial){
	"overwrite a write on its way": overwriteOnTheWay,
	"write a large batch":          writeLargeBatch,
	"fail a derived value":         failDerivedValue,
	"fail a call of Reconcile":     failReconcile,
	"purge a marker":               purgeMarker,
	"expire a cursor":              expireCursor,
	"re-create a bucket":           recreateBucket,
	"add a table":                  addTable,
	"roll out an enum value":       rollOutEnumValue,
	"replace every node":           replaceEveryNode,
	"fill a disk":                  fillDisk,
	"open a store twice":           openTwice,
	"stop a slow leader":           stopSlowLeader,
	"silence a leader":             silenceLeader,
	"elect a node that is behind":  electBehind,
	"silence an owner":             silenceOwner,
	"forget a strict node":         forgetStrictNode,
}

const (
	// patience bounds a whole trial.
	patience = 2 * time.Minute
	// chance is how long a trial waits for something that must not happen. A slow machine can only make it miss a fault.
	chance = 1500 * time.Millisecond
)

// trial is one run. What it opens ends with its process.
type trial struct {
	record.TrialConfig
	ctx     context.Context
	fail    context.CancelCauseFunc
	records *record.File
	// js and bucket belong to a plain client.
	js     jetstream.JetStream
	bucket jetstream.KeyValue
}

// Main runs this process as a trial, if it was started as one. An error means that a step has failed.
func Main() (isTrial bool, err error) {
	config := os.Getenv(record.TrialEnv)
	if config == "" {
		return false, nil
	}
	t := &trial{}
	if err := json.Unmarshal([]byte(config), &t.TrialConfig); err != nil {
		return true, fmt.Errorf("read %s: %w", record.TrialEnv, err)
	}
	if trials[t.Name] == nil {
		return true, fmt.Errorf("there is no trial %q", t.Name)
	}
	if t.records, err = record.Create(t.Records, t.Process); err != nil {
		return true, err
	}
	return true, errors.Join(t.run(), t.records.Close())
}

func (t *trial) run() error {
	failed, fail := context.WithCancelCause(context.Background())
	defer fail(nil)
	ctx, cancel := context.WithTimeout(failed, patience)
	defer cancel()
	t.ctx, t.fail = ctx, fail
	<-background(func() {
		js, err := jetstream.New(t.connect())
		t.must(err)
		t.js = js
		t.createBucket()
		trials[t.Name](t)
	})
	return context.Cause(failed)
}

// must fails the trial and ends the calling goroutine, unless err is nil.
func (t *trial) must(err error) {
	if err != nil {
		t.fail(err)
		runtime.Goexit()
	}
}

// saw records the answer to one of the judge's questions.
func (t *trial) saw(question record.Question, format string, args ...any) {
	now := time.Now()
	t.records.Add(record.Record{Kind: record.Saw, Process: t.Process, Start: now, End: now, Question: question, Answer: fmt.Sprintf(format, args...)})
}

// background starts f, and returns a channel that is closed when f has ended.
func background(f func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return done
}

// receive waits for a value, or for the channel to be closed.
func receive[T any](t *trial, what string, from <-chan T) (value T) {
	select {
	case value = <-from:
	case <-t.ctx.Done():
		t.must(fmt.Errorf("wait for %s: %w", what, t.ctx.Err()))
	}
	return value
}

// offer sends a value if the channel has room.
func offer[T any](to chan<- T, value T) {
	select {
	case to <- value:
	default:
	}
}

// within reports whether a condition comes to hold within d. It counts polls, so the time grows on a machine that is stalled.
func (t *trial) within(d time.Duration, holds func() bool) bool {
	const every = 20 * time.Millisecond
	for range d / every {
		if holds() {
			return true
		}
		receive(t, "a condition", time.After(every))
	}
	return holds()
}

// until waits for a condition.
func (t *trial) until(what string, holds func() bool) {
	if !t.within(patience/2, holds) {
		t.must(fmt.Errorf("waited for %s in vain", what))
	}
}
