package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// nodeAt returns a node that waits out elections.
func nodeAt(t *testing.T, url string, options ...nats.Option) *Node {
	t.Helper()
	quiet := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	nc, err := nats.Connect(url, append(options, nats.ReconnectBufSize(-1), nats.Timeout(time.Minute), quiet)...)
	testkit.Must(t, err)
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	n, err := New(nc, js, Options{RetryFor: time.Minute, RecoverTimeout: time.Minute, Logger: testkit.Logger(t, "nova")})
	testkit.Must(t, err)
	t.Cleanup(func() {
		// Real time: the result is ignored.
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = n.Close(ctx) // its servers may be gone
		nc.Close()
	})
	return n
}

// exercise appends through two nodes that take the stream from each other, fences, reads and trims.
func exercise(ctx context.Context, t *testing.T, url string, a nova.Addr) {
	t.Helper()
	var streams []*Stream
	for range 2 {
		s, err := nodeAt(t, url).Stream(ctx, a)
		testkit.Must(t, err)
		streams = append(streams, s)
	}
	start, err := streams[0].Fence(ctx, "")
	testkit.Must(t, err)
	var mu sync.Mutex
	want := make([]string, 40)
	for round := range 2 {
		var wg sync.WaitGroup
		for i := range len(want) / 2 {
			wg.Go(func() {
				text := fmt.Sprint(round, i)
				r, err := streams[i%2].Append(ctx, one(text))
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				want[r.Start.SeqNum-start.SeqNum] = text
			})
		}
		wg.Wait()
		_, err := streams[1-round].lead(ctx) // the other node still believes that it leads
		testkit.Must(t, err)
	}
	tail, err := streams[0].Fence(ctx, "owner")
	testkit.Must(t, err)
	if _, err := streams[1].Append(ctx, one("late")); nova.As(err, nova.CodeFenced) == nil {
		t.Errorf("append without the token: %v", err)
	}
	var got []string
	_, err = reader.Read(ctx, streams[1].Log(), reader.Start{N: start.SeqNum}, 0, false, reader.Each(func(rs reader.Records) error {
		for _, r := range rs.Records {
			got = append(got, string(r.Body))
		}
		return nil
	}))
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("read %q, %v; want %q", got, err, want)
	}
	if first, err := streams[1].Trim(ctx, tail.SeqNum); err != nil || first.SeqNum != tail.SeqNum {
		t.Errorf("trim to %d: %v, %v", tail.SeqNum, first, err)
	}
	for _, s := range streams {
		testkit.Must(t, s.n.Close(ctx))
	}
}

func TestServersKeepStreamsAcrossAnUpgrade(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		c := natstest.NewProcesses(t, v, 3, "")
		ctx := testkit.Context(t)
		addrs := map[int]nova.Addr{1: {Namespace: "demo", Stream: "one"}, 3: {Namespace: "demo", Stream: "three"}}
		for replicas, a := range addrs {
			log, err := nodeAt(t, c.URL()).logs.Create(ctx, a, jslog.Config{Replicas: replicas})
			testkit.Must(t, err)
			pipelines := v.AtLeast(12) || v.AtLeast(11) && replicas == 1
			if e, err := log.TakeOver(ctx, "gone"); err != nil || e.Serial == pipelines {
				t.Errorf("%d replicas: serial %t, %v", replicas, e.Serial, err)
			}
			exercise(ctx, t, c.URL(), a)
		}
		if v == natstest.Newest {
			return
		}
		for _, p := range c {
			p.Stop()
		}
		for _, p := range c {
			testkit.Must(t, p.Restart(natstest.Newest))
		}
		testkit.Must(t, c.Wait())
		for _, a := range addrs {
			exercise(ctx, t, c.URL(), a)
		}
	})
}

// Calls that begin just after the stream's server died succeed without a retry by the caller.
func TestCallsOutlastAnElection(t *testing.T) {
	t.Parallel()
	ctx := testkit.Context(t)
	c := natstest.NewProcesses(t, natstest.Newest, 3, "")
	testkit.Must(t, nodeAt(t, c.URL()).Create(ctx, addr, jslog.Config{Replicas: 3}))
	leader, err := c.Leader(jslog.StreamName(addr))
	testkit.Must(t, err)
	n := nodeAt(t, c[(slices.Index(c, leader)+1)%3].URL())
	s := stream(t, n)
	leader.Kill()
	var wg sync.WaitGroup
	for name, call := range map[string]func() error{
		"append": func() error { _, err := s.Append(ctx, one("a")); return err },
		"list":   func() error { _, err := n.List(ctx, ""); return err },
		"follow": func() error { _, err := reader.Read(ctx, s.Log(), reader.Start{}, 1, true, discard); return err },
	} {
		wg.Go(func() {
			if err := call(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	wg.Wait()
}

var discard = reader.Each(func(reader.Records) error { return nil })

// lifeCycle makes every kind of request once, and returns the first error.
func lifeCycle(ctx context.Context, t *testing.T, url string, options ...nats.Option) (err error) {
	n, other := nodeAt(t, url, options...), nodeAt(t, url, options...)
	var s *Stream
	for _, step := range []func(){
		func() { err = n.Ping(ctx) },
		func() { err = n.Create(ctx, addr, jslog.Config{}) },
		func() { s, err = n.Stream(ctx, addr) },
		func() { _, err = s.Append(ctx, one("a")) },
		func() { _, err = s.ReadState(ctx) },
		func() { _, err = stream(t, other).Append(ctx, one("b")) },
		func() { _, err = reader.Read(ctx, s.Log(), reader.Start{}, 0, false, discard) },
		func() { err = s.Log().Sizes(ctx, func(_, _ uint64) bool { return true }) },
		func() { _, err = s.Trim(ctx, 1) },
		func() { _, err = n.List(ctx, "") },
		func() { err = n.Delete(ctx, addr) },
	} {
		step()
		if err != nil {
			break
		}
	}
	return err
}

func serverWith(t *testing.T, p natsserver.Permissions) string {
	s := natstest.New(t, natstest.Options{Tune: func(o *natsserver.Options) {
		o.Users = []*natsserver.User{{Username: "u", Password: "p", Permissions: &p}}
	}})
	return "nats://u:p@" + s.Addr()
}

func TestMissingPermissionsAreNamed(t *testing.T) {
	needed := []string{
		"$JS.API.STREAM.CREATE.>", "$JS.API.STREAM.UPDATE.>", "$JS.API.STREAM.INFO.>", "$JS.API.STREAM.MSG.GET.>", "$JS.API.STREAM.PURGE.>",
		"$JS.API.STREAM.LIST", "$JS.API.STREAM.DELETE.>", "$JS.API.CONSUMER.CREATE.>", "$JS.API.CONSUMER.MSG.NEXT.>",
		"nova.demo.events.r", "nova.demo.events.c.0", "nova.demo.events.c.renewal", "_NOVA.>",
	}
	for i, subject := range needed {
		t.Run(subject, func(t *testing.T) {
			run := func(more ...string) error {
				allow := slices.Concat(needed[:i], needed[i+1:], more, []string{"private.>"})
				return lifeCycle(testkit.Context(t), t, serverWith(t, natsserver.Permissions{
					Publish:   &natsserver.SubjectPermission{Allow: allow},
					Subscribe: &natsserver.SubjectPermission{Allow: []string{"private.>", "_NOVA.>"}},
				}), nats.CustomInboxPrefix("private"))
			}
			err := run()
			denied, ok := errors.AsType[*natsperm.Error](err)
			if !ok || !strings.HasPrefix(denied.Subject, strings.TrimSuffix(subject, ">")) || !strings.Contains(err.Error(), denied.Hint()) {
				t.Fatalf("got %v", err)
			}
			testkit.Must(t, run(denied.Allow))
		})
	}
	url := serverWith(t, natsserver.Permissions{Subscribe: &natsserver.SubjectPermission{Deny: []string{"_INBOX.>"}}})
	if err := lifeCycle(testkit.Context(t), t, url); !errors.Is(err, nats.ErrPermissionViolation) {
		t.Errorf("without an inbox: %v", err)
	}
}

func TestServersWithTightLimits(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		p := natstest.NewProcess(t, v, `jetstream { limits { max_request_batch: 1, max_ack_pending: 1, duplicate_window: "1s" } }`)
		testkit.Must(t, lifeCycle(testkit.Context(t), t, p.URL()))
	})
}

func TestAccountLimitsAreNamed(t *testing.T) {
	for limit, value := range map[string]string{"max_bytes_required": "true", "max_streams": "1", "max_consumers": "1"} {
		ctx := testkit.Context(t)
		p := natstest.NewProcess(t, natstest.Newest, fmt.Sprintf("accounts { A { jetstream { %s: %s }, users: [{user: u}] } }\nno_auth_user: u", limit, value))
		n := nodeAt(t, p.URL())
		err := n.Create(ctx, addr, jslog.Config{})
		if err == nil {
			err = n.Create(ctx, nova.Addr{Namespace: "demo", Stream: "second"}, jslog.Config{})
		}
		for i := 0; i < 2 && err == nil; i++ {
			var f *jslog.Frames
			if f, err = stream(t, n).Log().Frames(ctx, 1); err == nil {
				t.Cleanup(f.Close)
			}
		}
		if setup, ok := errors.AsType[*jslog.SetupError](err); !ok || !strings.Contains(setup.Remedy, limit) {
			t.Errorf("%s: %v", limit, err)
		}
	}
}

func TestManyReadersKeepTheConnection(t *testing.T) {
	testkit.Long(t)
	ctx := testkit.Context(t)
	n := nodeAt(t, natstest.New(t).URL(), nats.NoReconnect())
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{Memory: true}))
	s := stream(t, n)
	for range 4 {
		_, err := s.Append(ctx, one(strings.Repeat("x", 1e6)))
		testkit.Must(t, err)
	}
	var wg sync.WaitGroup
	for range 60 {
		wg.Go(func() {
			if next, err := reader.Read(ctx, s.Log(), reader.Start{}, 0, false, discard); err != nil || next.SeqNum != 4 {
				t.Errorf("read to %d: %v", next.SeqNum, err)
			}
		})
	}
	wg.Wait()
}

// oldTail answers the first requests for the last frame with an old one.
type oldTail struct {
	reader.Log
	old  jslog.Stored
	left int
}

func (l *oldTail) Last(ctx context.Context) (jslog.Stored, error) {
	if l.left--; l.left >= 0 {
		return l.old, nil
	}
	return l.Log.Last(ctx)
}

func TestAnOldTailDoesNotMoveAFollower(t *testing.T) {
	ctx := testkit.Context(t)
	n := nodeAt(t, natstest.New(t).URL())
	testkit.Must(t, n.Create(ctx, addr, jslog.Config{}))
	s := stream(t, n)
	old, err := s.Log().Last(ctx)
	testkit.Must(t, err)
	for range 3 {
		_, err := s.Append(ctx, one("a"))
		testkit.Must(t, err)
	}
	for _, start := range []reader.Start{{N: 2}, {N: 2, Clamp: true}, {Kind: reader.FromTail, N: 1}} {
		l := reader.Confirmed(&oldTail{s.Log(), old, 2}, start, func(context.Context) (uint64, error) { return 3, nil })
		if next, err := reader.Read(ctx, l, start, 1, true, discard); err != nil || next.SeqNum != 3 {
			t.Errorf("%+v: read to %d, %v", start, next.SeqNum, err)
		}
	}
}
