package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/gen/go/nova/v1/novav1connect"
	"github.com/typedfold/fold/internal/testkit"
)

// behind runs a test in virtual time, with a proxy between the client and a fake.
func behind(t *testing.T, f *fake, proxy func(next http.Handler) http.HandlerFunc, g func(*testing.T, *client.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, h := novav1connect.NewDataPlaneServiceHandler(f)
		g(t, testkit.Value(client.New("http://fake", client.WithHTTPClient(inProcess{proxy(h)}))))
		time.Sleep(time.Hour) // the handlers end
	})
}

// slowAnswers delays each response after the first by a second, and loses those that are underway at a cut.
type slowAnswers struct {
	http.ResponseWriter
	underway chan []byte
	opened   bool
}

func (a *slowAnswers) Flush() { a.opened = true }
func (a *slowAnswers) Write(b []byte) (int, error) {
	if !a.opened {
		return a.ResponseWriter.Write(b)
	}
	a.underway <- slices.Clone(b)
	return len(b), nil
}

// bodyLimit cuts a request after limit bytes, as nginx does with client_max_body_size.
func bodyLimit(limit int64) func(http.Handler) http.HandlerFunc {
	return func(next http.Handler) http.HandlerFunc {
		return func(w http.ResponseWriter, q *http.Request) {
			a := &slowAnswers{ResponseWriter: w, underway: make(chan []byte, 1<<14)}
			q.Body = http.MaxBytesReader(nil, q.Body, limit)
			cut := make(chan struct{})
			go func() {
				defer close(cut)
				next.ServeHTTP(a, q)
			}()
			for {
				select {
				case <-cut:
					return
				case <-time.After(time.Second):
				}
				for range len(a.underway) {
					_, _ = w.Write(<-a.underway)
				}
			}
		}
	}
}

func servesAll() *fake { return &fake{session: func(_ int, s *session) error { return s.serve() }} }

func TestABodyLimitDoesNotMultiplyRecords(t *testing.T) {
	const records, size = 600, 10_000
	for limit, mostTwice := range map[int64]int{1 << 20: 0, 1_500_000: 50, 2_500_000: 150} {
		f := servesAll()
		behind(t, f, bodyLimit(limit), func(t *testing.T, c *client.Client) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			p := testkit.Value(c.OpenStream(ctx, "nova://a/b", client.WithLinger(time.Millisecond)))
			for i := range records {
				p.Submit(ctx, client.Record{
					Body: fmt.Appendf(nil, "%*d", size, i), Headers: slices.Repeat([]client.Header{{Name: "n"}}, 400),
				})
			}
			testkit.Must(t, p.Close(ctx))
			stored := len(f.log)
			slices.Sort(f.log)
			if distinct := len(slices.Compact(f.log)); distinct != records || stored > records+mostTwice {
				t.Errorf("limit %d: %d of %d records are stored, as %d", limit, distinct, records, stored)
			}
		})
	}
}

func TestAProducerWithoutResultsStops(t *testing.T) {
	timeout := func(next http.Handler) http.HandlerFunc {
		return func(w http.ResponseWriter, q *http.Request) {
			go next.ServeHTTP(&slowAnswers{ResponseWriter: w, underway: make(chan []byte, 100)}, q)
			time.Sleep(time.Minute)
		}
	}
	f := servesAll()
	behind(t, f, timeout, func(t *testing.T, c *client.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		p := testkit.Value(c.OpenStream(ctx, "nova://a/b"))
		time.Sleep(10*time.Minute + time.Second) // cuts of idle sessions don't count
		p.Submit(ctx, rec("a")...)
		synctest.Wait()
		p.Submit(ctx, rec("b")...)
		err := p.Close(ctx)
		if !errors.Is(err, client.ErrOutcomeUnknown) || !strings.Contains(fmt.Sprint(p.Err()), "grpc_read_timeout") {
			t.Errorf("Close: %v; Err: %v", err, p.Err())
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if got := strings.Join(f.log, ""); got != "abaaa" {
			t.Errorf("stored %s", got)
		}
	})
}

func TestAProducerOutlastsAShortFault(t *testing.T) {
	resetsForThreeSeconds := func(next http.Handler) http.HandlerFunc {
		mended := time.Now().Add(3 * time.Second)
		return func(w http.ResponseWriter, q *http.Request) {
			if time.Now().After(mended) {
				next.ServeHTTP(w, q)
				return
			}
			go next.ServeHTTP(&slowAnswers{ResponseWriter: w, underway: make(chan []byte, 100)}, q)
			time.Sleep(20 * time.Millisecond)
		}
	}
	behind(t, servesAll(), resetsForThreeSeconds, func(t *testing.T, c *client.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		p := testkit.Value(c.OpenStream(ctx, "nova://a/b"))
		p.Submit(ctx, rec("a")...)
		testkit.Must(t, p.Close(ctx))
	})
}

func TestAProxyThatBuffersRequestsIsNamed(t *testing.T) {
	buffering := func(next http.Handler) http.HandlerFunc {
		return func(w http.ResponseWriter, q *http.Request) {
			if _, err := io.ReadAll(q.Body); err == nil {
				q.ProtoMajor = 1
				next.ServeHTTP(w, q)
			}
		}
	}
	behind(t, servesAll(), buffering, func(t *testing.T, c *client.Client) {
		began := time.Now()
		_, err := c.OpenStream(t.Context(), "nova://a/b")
		if !errors.Is(err, client.ErrNeedsHTTP2) || !strings.Contains(err.Error(), "grpc_pass") ||
			time.Since(began) > time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestASlowOpenIsNotBlamedOnAProxy(t *testing.T) {
	f := &fake{session: func(n int, s *session) error {
		if n > 1 { // the probe is answered first
			_, _ = s.receive()
			return connect.NewError(connect.CodeInvalidArgument, errors.New("the first message must be open"))
		}
		time.Sleep(20 * time.Second)
		return s.serve()
	}}
	still(t, f, func(ctx context.Context, t *testing.T, p *client.Producer) { at(t, 0)(p.Append(ctx, rec("a")...)) })
}

func TestAProxysRefusalIsDefinite(t *testing.T) {
	for status, setting := range map[int]string{413: "client_max_body_size", 431: "header_buffers", 502: "", 504: ""} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<html>", status)
		}))
		_, err := testkit.Value(client.New(web.URL)).Append(testkit.Context(t), "nova://a/b", rec("a")...)
		web.Close()
		refused := errors.As(err, new(*client.InvalidError))
		if refused != (setting != "") || errors.Is(err, client.ErrOutcomeUnknown) == refused ||
			!strings.Contains(err.Error(), setting) {
			t.Errorf("%d: %v", status, err)
		}
	}
}

func TestCloseReportsWhatWasLost(t *testing.T) {
	is := func(want error) func(error) bool { return func(err error) bool { return errors.Is(err, want) } }
	gone := connect.NewError(connect.CodeNotFound, errors.New("gone"))
	isInvalid := func(err error) bool { return errors.As(err, new(*client.InvalidError)) }
	for name, c := range map[string]struct {
		answer  error
		records []client.Record
		want    func(error) bool
		always  bool // even after Wait has returned the error
	}{
		"deleted":  {gone, rec("a"), is(client.ErrNotFound), true},
		"fenced":   {fencedBy("theirs"), rec("a"), is(client.ErrFencedOut), false},
		"refused":  {connect.NewError(connect.CodeInvalidArgument, errors.New("large")), rec("a"), isInvalid, false},
		"not sent": {nil, nil, isInvalid, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fake{session: func(_ int, s *session) error {
					_ = s.open()
					_, _ = s.receive()
					return c.answer
				}}
				p := testkit.Value(f.client(t).OpenStream(t.Context(), "nova://a/b"))
				ticket := p.Submit(t.Context(), c.records...)
				if err := p.Close(t.Context()); !c.want(err) {
					t.Errorf("before Wait: %v", err)
				}
				_, _ = ticket.Wait(t.Context())
				if err := p.Close(t.Context()); (err != nil) != c.always {
					t.Errorf("after Wait: %v", err)
				}
			})
		})
	}
}

func TestCloseNamesAFenceAfterAnotherFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{session: func(_ int, s *session) error {
			_ = s.open()
			_, _ = s.receive()
			return fencedBy("theirs")
		}}
		p := testkit.Value(f.client(t).OpenStream(t.Context(), "nova://a/b"))
		empty := p.Submit(t.Context())
		p.Submit(t.Context(), rec("a")...)
		<-p.Done()
		_, _ = empty.Wait(t.Context())
		if err := p.Close(t.Context()); !errors.Is(err, client.ErrFencedOut) {
			t.Error(err)
		}
	})
}
