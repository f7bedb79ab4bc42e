// Package derive runs the functions of derived values. Those are only in memory, so each start computes them again.
package derive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// Func computes a value from a row.
type Func func(proto.Message) (any, error)

// Call calls f, and returns a panic as an error. That names the place and has no stack, since it is stored for each row.
func (f Func) Call(row proto.Message) (value any, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic at %s: %v", panicPlace(), p)
		}
	}()
	if value, err = f(row); err != nil {
		return nil, fmt.Errorf("%w", err) // the Error method of a nil pointer would panic in the commit
	}
	return value, nil
}

// panicPlace returns the file and line of the current panic. The deferred function must call it directly.
func panicPlace() string {
	const skip = 3 // Callers, panicPlace and the deferred function
	var callers [16]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(skip, callers[:])])
	for {
		frame, more := frames.Next()
		inRuntime := strings.HasPrefix(frame.Function, "runtime.") || strings.HasPrefix(frame.Function, "internal/runtime/")
		if !inRuntime || !more {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
	}
}

var errGoexit = errors.New("the function of a derived value ended its goroutine, as t.Fatal does")

// Each calls f with 0 to n-1 on all processors, and waits for the calls. It starts no more once ctx has ended.
func Each(ctx context.Context, n int, f func(i int)) error {
	var next, done atomic.Int64
	var workers sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0)) {
		workers.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				f(i)
				done.Add(1)
			}
		})
	}
	workers.Wait()
	if int(done.Load()) < n {
		return cmp.Or(ctx.Err(), errGoexit)
	}
	return nil
}

// WithheldRow returns the row that is withheld for a key, if any.
func WithheldRow(g store.Getter, key string) (rowcodec.Row, error) {
	record, ok, err := layout.WithheldRecord(g, key)
	return rowcodec.Row{Record: record, Exists: ok}, err
}
