package derive

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestEachUsesAllProcessorsUntilTheContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, slow := 10*runtime.GOMAXPROCS(0), func(int) { time.Sleep(time.Second) }
		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Second)
		defer cancel()
		if err := Each(ctx, n, slow); err != nil {
			t.Errorf("Each returns %v", err)
		}
		if err := Each(ctx, n, slow); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Each returns %v after the deadline", err)
		}
	})
}

func TestEachReportsACallThatDoesNotReturn(t *testing.T) {
	if err := Each(t.Context(), 1, func(int) { runtime.Goexit() }); !errors.Is(err, errGoexit) {
		t.Errorf("Each returns %v", err)
	}
}
