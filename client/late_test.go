package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
)

// lateLink holds its first request back and fails the call, as a stalled proxy does. It delivers that request just
// before the one with the number landsBefore, counted from 1, or when land is called.
type lateLink struct {
	t           *testing.T
	landsBefore int
	requests    int
	held        *http.Request
}

func (l *lateLink) Do(q *http.Request) (*http.Response, error) {
	l.requests++
	if l.requests == 1 {
		body, err := io.ReadAll(q.Body)
		testkit.Must(l.t, errors.Join(err, q.Body.Close()))
		l.held = q.Clone(testkit.Context(l.t))
		l.held.Body = io.NopCloser(bytes.NewReader(body))
		return nil, context.DeadlineExceeded
	}
	if l.requests == l.landsBefore {
		l.land()
	}
	return http.DefaultClient.Do(q)
}

func (l *lateLink) land() {
	if l.held == nil {
		return
	}
	r, err := http.DefaultClient.Do(l.held)
	testkit.Must(l.t, err)
	testkit.Must(l.t, r.Body.Close())
	l.held = nil
}

func (l *lateLink) client(w *world) *client.Client {
	c, err := client.New("http://"+w.nodes[0].at, client.WithHTTPClient(l))
	testkit.Must(l.t, err)
	return c
}

func TestTheGuidesRetryStoresOnceWheneverTheFirstAttemptLands(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		landsBefore int
		other       bool // another writer takes the number
	}{
		"before the retry":                 {landsBefore: 2},
		"after the retry":                  {},
		"another writer, before the read":  {landsBefore: 3, other: true},
		"another writer, after the read":   {landsBefore: 4, other: true},
		"another writer, after everything": {other: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testkit.Context(t)
			w := newWorld(ctx, t, single.URL(), client.StreamConfig{})
			want := []string{"pay"}
			if c.other {
				at(t, 0)(w.b.Append(ctx, w.addr, rec("other")...))
				want = []string{"other", "pay"}
			}
			link := &lateLink{t: t, landsBefore: c.landsBefore}
			testkit.Must(t, appendOnce(ctx, link.client(w), w.addr, 0, rec("pay")[0]))
			link.land()
			w.holds(ctx, t, want...)
		})
	}
}

// A read that does not find a record proves nothing, and neither does a retry that succeeds.
func TestAPlainAppendCanLandAfterItsRetry(t *testing.T) {
	check(t, func(ctx context.Context, t *testing.T, w *world) {
		link := &lateLink{t: t}
		c := link.client(w)
		if _, err := c.Append(ctx, w.addr, rec("pay")...); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Fatalf("the first attempt returned %v, want ErrOutcomeUnknown", err)
		}
		w.holds(ctx, t)
		at(t, 0)(c.Append(ctx, w.addr, rec("pay")...))
		link.land()
		w.holds(ctx, t, "pay", "pay")
	})
}
