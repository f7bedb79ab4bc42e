package fold_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	fold "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store"
)

func TestCloseDoesNotWaitForWhatHangs(t *testing.T) {
	const timeout = 2 * time.Second
	for name, callbackHangs := range map[string]bool{"OnClose": false, "a callback too": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s, o := openStore(t, backends[0], dir), fold.Options{ShutdownTimeout: timeout}
				if callbackHangs {
					o.Events.Stopped = func(fold.Cursor, error) { <-t.Context().Done() }
				}
				tb := start(t, newLog(), s, startOptions{fold: o})
				tb.hydrated(t)
				var called atomic.Int32
				for range 5 {
					if err := tb.f.OnClose(func() { called.Add(1); <-t.Context().Done() }); err != nil {
						t.Fatal(err)
					}
				}
				began := time.Now()
				err := tb.f.Close()
				if took := time.Since(began); took > timeout || (err != nil) != callbackHangs || called.Load() != 5 {
					t.Errorf("Close returned %v after %v, and called %d of 5 functions", err, took, called.Load())
				}
				if _, err := s.Snapshot(); !errors.Is(err, store.ErrClosed) {
					t.Errorf("a read of the store returns %v", err)
				}
			})
		})
	}
}
