package store

import (
	"cmp"
	"context"
	"errors"
	"testing"
)

// countingIterator has three keys.
type countingIterator struct {
	Getter
	Iterator
	at, closed    int
	err, closeErr error
}

func (c *countingIterator) Iter(IterOptions) (Iterator, error) { return c, nil }
func (c *countingIterator) Next() bool                         { c.at++; return c.at <= 3 }
func (c *countingIterator) Err() error                         { return c.err }
func (c *countingIterator) Close() error                       { c.closed++; return c.closeErr }

func TestEachClosesAndReturnsTheFirstError(t *testing.T) {
	first, second := errors.New("first"), errors.New("second")
	goOn := func(func()) (bool, error) { return true, nil }
	for name, c := range map[string]struct {
		it    countingIterator
		f     func(cancel func()) (bool, error)
		calls int
		want  any
	}{
		"all":      {f: goOn, calls: 3},
		"stop":     {f: func(func()) (bool, error) { return false, nil }, calls: 1},
		"cancel":   {f: func(cancel func()) (bool, error) { cancel(); return true, nil }, calls: 1, want: context.Canceled},
		"panic":    {f: func(func()) (bool, error) { panic(first) }, calls: 1, want: first},
		"callback": {countingIterator{err: second}, func(func()) (bool, error) { return true, first }, 1, first},
		"iterator": {countingIterator{err: first, closeErr: second}, goOn, 3, first},
		"close":    {countingIterator{closeErr: first}, goOn, 3, first},
	} {
		calls := 0
		got := func() (result any) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			defer func() { result = cmp.Or(recover(), result) }()
			return Each(ctx, &c.it, IterOptions{}, func(Iterator) (bool, error) { calls++; return c.f(cancel) })
		}()
		if got != c.want || calls != c.calls || c.it.closed != 1 {
			t.Errorf("%s: got %v after %d calls, closed %d times", name, got, calls, c.it.closed)
		}
	}
}
