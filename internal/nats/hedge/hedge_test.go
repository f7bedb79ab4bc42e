package hedge

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

const ttl = 5 * time.Second

func connect(t *testing.T, urls string, options ...nats.Option) (*Line, *natstest.Dialer) {
	t.Helper()
	jam := new(natstest.Dialer)
	nc, err := natstest.Connect(urls, append(options, nats.SetCustomDialer(jam), nats.DontRandomize())...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return Of(nc), jam
}

func accountInfo(ctx context.Context, nc *nats.Conn) (*nats.Msg, error) {
	return nc.RequestWithContext(ctx, "$JS.API.INFO", nil)
}

func noAnswer(ctx context.Context, _ *nats.Conn) (*nats.Msg, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func request(l *Line, limit time.Duration, send Send) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_, _, err := l.Request(ctx, ttl, send)
	return err
}

func wantAnswer(t *testing.T, l *Line, send Send) {
	t.Helper()
	if err := request(l, testkit.Patience, send); err != nil {
		t.Error(err)
	}
}

func TestABusyConnectionIsPassedAndKept(t *testing.T) {
	t.Parallel()
	for name, hold := range map[string]func(*natstest.Dialer) func(){"download": (*natstest.Dialer).Download, "upload": (*natstest.Dialer).Upload} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := natstest.New(t), natstest.New(t)
			l, jam := connect(t, a.URL()+","+b.URL())
			l.linger = time.Second
			release := hold(jam)
			defer release()
			for range 25 { // longer than a check for a hung server
				wantAnswer(t, l, accountInfo)
				time.Sleep(100 * time.Millisecond) // Real time: the length of the jam.
			}
			release()
			testkit.Eventually(t, "the spare is closed", func() bool {
				wantAnswer(t, l, accountInfo)
				return natstest.Raw(a).NumClients() == 1 && natstest.Raw(b).NumClients() == 0
			})
			if n := l.main.Stats().Reconnects; n != 0 {
				t.Errorf("%d reconnects, want 0", n)
			}
		})
	}
}

func TestAHungServerIsLeft(t *testing.T) {
	t.Parallel()
	a, b := natstest.New(t), natstest.New(t)
	l, jam := connect(t, a.URL()+","+b.URL())
	jam.Hang(a.Addr())
	wantAnswer(t, l, accountInfo)
	testkit.Eventually(t, "the connection moves", func() bool { return l.main.ConnectedUrl() == b.URL() })
}

func TestAServerThatIsCutOffIsPassed(t *testing.T) {
	t.Parallel()
	a, b := natstest.New(t), natstest.New(t)
	l, _ := connect(t, a.URL()+","+b.URL())
	for _, cutOff := range []string{a.URL(), b.URL()} {
		wantAnswer(t, l, func(ctx context.Context, nc *nats.Conn) (*nats.Msg, error) {
			if nc.ConnectedUrl() == cutOff {
				return noAnswer(ctx, nc)
			}
			return accountInfo(ctx, nc)
		})
	}
}

func TestAnElectionCostsOneDialAndNoReconnect(t *testing.T) {
	t.Parallel()
	l, jam := connect(t, natstest.New(t).URL()+","+natstest.New(t).URL())
	var sessions sync.WaitGroup
	for range 10 {
		sessions.Go(func() {
			for range 2 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				// With a long TTL, a busy machine is not taken for a hung server.
				_, _, _ = l.Request(ctx, time.Minute, func(ctx context.Context, nc *nats.Conn) (*nats.Msg, error) {
					if nc != l.main {
						cancel()
					}
					return noAnswer(ctx, nc)
				})
				cancel()
			}
		})
	}
	sessions.Wait()
	if dials, reconnects := jam.Dials.Load()-1, l.main.Stats().Reconnects; dials != 1 || reconnects != 0 {
		t.Errorf("%d dials and %d reconnects, want 1 and 0", dials, reconnects)
	}
}

func TestTheSpareLogsInAndClosesWithItsConnection(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Username, o.Password = "u", "p" }})
	l, jam := connect(t, s.URL(), nats.UserInfo("u", "p"))
	l.linger = time.Hour
	release := jam.Download()
	wantAnswer(t, l, accountInfo)
	release()
	l.main.Close()
	testkit.Eventually(t, "the spare is closed", func() bool { return natstest.Raw(s).NumClients() == 0 })
	if err := request(l, ttl, accountInfo); !errors.Is(err, nats.ErrConnectionClosed) {
		t.Errorf("got %v, want ErrConnectionClosed", err)
	}
}

func TestALimitOfConnectionsIsNamed(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.MaxConn = 1 }})
	l, jam := connect(t, s.URL())
	release := jam.Download()
	defer release()
	testkit.Eventually(t, "the error names the limit", func() bool {
		err := request(l, ttl/3, accountInfo)
		return errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), "limits connections")
	})
	release()
	wantAnswer(t, l, accountInfo)
}

func TestTheSpareDoesNotLockItsConnectionOut(t *testing.T) {
	t.Parallel()
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.MaxConn = 1 }})
	l, _ := connect(t, s.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(time.Hour))
	l.linger = 9 * time.Second
	if err := s.Restart(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the spare has the only place", func() bool { return request(l, ttl, accountInfo) == nil })
	testkit.Eventually(t, "the connection is back", func() bool {
		_ = request(l, ttl/5, accountInfo)
		if l.main.IsConnected() {
			return true
		}
		if natstest.Raw(s).NumClients() == 0 {
			_ = l.main.ForceReconnect() // ends its pause
		}
		return false
	})
	wantAnswer(t, l, accountInfo)
}
