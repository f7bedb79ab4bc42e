package hedge

import (
	"context"
	"errors"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/jitter"
	"github.com/typedfold/fold/internal/sys/pace"
)

const (
	// purpose ends the name of a spare, which the server's monitoring shows.
	purpose = "heartbeats"
	// maxAttempts limits the connections that one dial tries.
	maxAttempts = 3
	// maxPause caps the pauses that double: between two dials, and between two checks for a hung server.
	maxPause = 30 * time.Second
)

// spare is the second connection of a Line.
type spare struct {
	nc    *nats.Conn
	url   string
	close context.CancelFunc
	used  time.Time // guarded by Line.mu
}

// awaitDial returns a new spare, or nil. It prefers other servers to the one at the URL from, and with onlyOthers it tries
// only those. Concurrent calls share a dial, which goes on after ctx has ended.
func (l *Line) awaitDial(ctx context.Context, from string, onlyOthers bool, w waits) *nats.Conn {
	l.mu.Lock()
	servers := candidates(l.servers, from, onlyOthers)
	if l.dialing == nil && !l.gaveWay && len(servers) > 0 && time.Now().After(l.nextDial) {
		l.dialing = make(chan struct{})
		go l.replaceSpare(servers, !onlyOthers, w)
	}
	dialing, old := l.dialing, l.spare
	l.mu.Unlock()
	if dialing == nil {
		return nil
	}
	select {
	case <-dialing:
	case <-ctx.Done():
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.spare == nil || l.spare == old {
		return nil
	}
	return l.spare.nc
}

// candidates returns the servers that a dial tries, in order.
func candidates(pool []nats.Server, from string, onlyOthers bool) []nats.Server {
	var others, same []nats.Server
	pool = slices.Clone(pool)
	jitter.Shuffle(pool)
	for i := range pool {
		if pool[i].URL.String() == from {
			same = pool[i : i+1]
		} else if len(others) < maxAttempts-1 {
			others = append(others, pool[i])
		}
	}
	switch {
	case onlyOthers:
		return others
	case len(others) == 0: // it may be a load balancer, which chooses the hung server again
		return slices.Repeat(same, maxAttempts)
	}
	return slices.Insert(others, 1, same...) // the addresses that a cluster announces may all be unreachable
}

// replaceSpare dials a spare. With prefer, the next requests go to it first.
func (l *Line) replaceSpare(servers []nats.Server, prefer bool, w waits) {
	s, err := l.dial(servers, w.pong)
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.dialing)
	l.dialing, l.dialErr = nil, err
	l.nextDial = time.Now().Add(pace.Jitter(backoff.Double(w.elsewhere, l.dials, maxPause)))
	l.dials++
	if err != nil {
		return
	}
	if l.spare != nil {
		l.spare.close()
	}
	ctx, cancel := context.WithCancel(context.Background())
	s.close, s.used = cancel, time.Now()
	l.spare, l.onSpare = s, prefer
	go l.keep(ctx, s, w)
	go l.leaveHungServer(ctx, s, w)
	go l.giveWay(ctx, s)
	go closeWith(ctx, s, l.main)
	go closeWith(ctx, s, s.nc)
}

// dial returns the first connection that succeeds. It starts the next attempt after a failure, or after headStart.
func (l *Line) dial(servers []nats.Server, headStart time.Duration) (_ *spare, err error) {
	connected, failed, over := make(chan *spare), make(chan error, len(servers)), make(chan struct{})
	defer close(over)
	attempt := func(server nats.Server) {
		nc, err := natsdial.Second(l.main, server, purpose)
		if err != nil {
			failed <- err
			return
		}
		select {
		case connected <- &spare{nc: nc, url: server.URL.String()}:
		case <-over:
			nc.Close()
		}
	}
	for started, failures := 0, 0; failures < len(servers); {
		wait := 10 * headStart // a custom dialer may have no timeout
		if started < len(servers) {
			go attempt(servers[started])
			started++
			wait = headStart
		}
		select {
		case s := <-connected:
			return s, nil
		case err = <-failed:
			failures++
		case <-time.After(wait):
			if wait > headStart {
				return nil, nats.ErrTimeout
			}
		}
	}
	return nil, err
}

// closeWith closes s when nc is closed.
func closeWith(ctx context.Context, s *spare, nc *nats.Conn) {
	defer s.close()
	closed := nc.StatusChanged(nats.CLOSED)
	defer nc.RemoveStatusListener(closed)
	if nc.IsClosed() {
		return
	}
	select {
	case <-closed:
	case <-ctx.Done():
	}
}

// keep moves the requests back to main once that is quick again. It closes s when that is unused, or ctx ends.
func (l *Line) keep(ctx context.Context, s *spare, w waits) {
	for backoff.Sleep(ctx, pace.Jitter(l.linger/3)) == nil {
		l.mu.Lock()
		unused := time.Since(s.used)
		l.mu.Unlock()
		if unused > l.linger {
			s.close()
		} else if answers(ctx, l.main, w.pong) {
			l.preferMain()
		}
	}
	l.mu.Lock()
	if l.spare == s {
		l.spare, l.onSpare = nil, false
	}
	l.mu.Unlock()
	s.nc.Close()
}

// giveWay closes s if main stays disconnected for a third of linger. Under a limit on connections, s may have taken its place.
// Heartbeats would then keep s open for ever, on a node that can neither read nor write.
func (l *Line) giveWay(ctx context.Context, s *spare) {
	for connected := time.Now(); backoff.Sleep(ctx, l.linger/30) == nil; {
		if l.main.IsConnected() {
			connected = time.Now()
		} else if time.Since(connected) > l.linger/3 {
			l.mu.Lock()
			l.gaveWay = true
			l.mu.Unlock()
			s.close()
		}
	}
}

// leaveHungServer reconnects main if its server hangs while that of s answers. By default nats.go takes minutes for that,
// in which the owner could neither read updates nor write.
func (l *Line) leaveHungServer(ctx context.Context, s *spare, w waits) {
	for checks := 0; l.main.Opts.AllowReconnect && ctx.Err() == nil; checks++ {
		before, url := l.main.Stats(), l.main.ConnectedUrl()
		silent := func() bool {
			return !answers(ctx, l.main, w.pong) && ctx.Err() == nil && l.receivedNothingSince(before)
		}
		if url != s.url && silent() && l.hangs(url) && answers(ctx, s.nc, w.pong) && silent() {
			_ = l.main.ForceReconnect() // fails only on a closed connection
		}
		_ = backoff.Sleep(ctx, pace.Jitter(backoff.Double(time.Second, checks, maxPause)))
	}
}

// receivedNothingSince reports whether main still has the same socket, and has received no message on it.
func (l *Line) receivedNothingSince(before nats.Statistics) bool {
	now := l.main.Stats()
	return now.InMsgs == before.InMsgs && now.Reconnects == before.Reconnects && l.main.IsConnected()
}

// hangs reports whether a new connection to the server gets no answer. That distinguishes it from a busy connection, which is
// silent too during an upload or one large message.
func (l *Line) hangs(url string) bool {
	for _, server := range l.main.ServerPool() {
		if server.URL.String() == url {
			nc, err := natsdial.Second(l.main, server, purpose)
			nc.Close()
			return os.IsTimeout(err) || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, syscall.EHOSTUNREACH)
		}
	}
	return false
}
