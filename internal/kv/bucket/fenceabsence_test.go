package bucket

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// read records a read that takes d on the bubble's clock.
func (a *FenceAbsence) read(d time.Duration) {
	began := time.Now()
	time.Sleep(d)
	a.Saw(began)
}

// nextWrite returns how the next write would be sent.
func (a *FenceAbsence) nextWrite() string {
	how := "after a read"
	_ = a.Send(context.Background(), func(ctx context.Context) error { // without a call, the result is ErrReadAgain
		how = "unchecked"
		if read, _ := FenceReadOf(ctx); read.SlowLink {
			how = "checked"
		}
		return nil
	})
	return how
}

func TestAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a FenceAbsence
		for _, step := range []struct {
			what string
			do   func()
			want string
		}{
			{"nothing", func() {}, "after a read"},
			{"a quick read", func() { a.read(time.Millisecond) }, "unchecked"},
			{"a pause", func() { time.Sleep(SendWithin) }, "after a read"},
			{"an outage that delays two reads", func() {
				began := time.Now()
				a.read(time.Minute)
				a.Saw(began)
			}, "after a read"},
			{"another slow read", func() { a.read(time.Minute) }, "checked"},
			{"a longer pause", func() { time.Sleep(slowLinkLasts) }, "after a read"},
			{"a third slow read", func() { a.read(slowRead) }, "checked"},
			{"a quick read again", func() { a.read(0) }, "unchecked"},
			{"a pause and one slow read", func() {
				time.Sleep(SendWithin)
				a.read(slowRead)
			}, "after a read"},
			{"a quick read, and two slow ones behind its writes", func() {
				began := time.Now().Add(time.Millisecond / 2)
				a.read(time.Millisecond)
				time.Sleep(slowRead)
				a.Saw(began)
				a.read(slowRead)
			}, "after a read"},
			{"the end of that backlog", func() { a.read(0) }, "unchecked"},
			{"a refusal", func() {
				err := a.Send(t.Context(), func(context.Context) error { return &kv.FenceMovedError{} })
				if !errors.Is(err, ErrReadAgain) {
					t.Error(err)
				}
			}, "after a read"},
		} {
			step.do()
			if got := a.nextWrite(); got != step.want {
				t.Errorf("after %s a write is sent %s, want %s", step.what, got, step.want)
			}
		}
	})
}
