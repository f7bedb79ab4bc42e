package jslog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// requestTimeout bounds one attempt. A request that is sent during an election never gets an answer.
	requestTimeout = 2 * time.Second
	// maxGets bounds the single frames requested at once on a connection, and maxLogGets those of one log. An answer has up
	// to 1.5 MiB, which count towards the server's max_pending beside the pull budget.
	maxGets    = 8
	maxLogGets = 4
	// getOverdue is when an unanswered request for a frame may give its turn to other logs.
	getOverdue = 250 * time.Millisecond
)

// Client reaches the logs of one connection. It is safe for concurrent use.
type Client struct {
	nc         *nats.Conn
	js         jetstream.JetStream
	prefix     string // of JetStream's API
	replies    string // the subscription on which nc receives replies
	retryFor   time.Duration
	gets       chan struct{}
	infoDenied atomic.Bool
}

// NewClient returns a Client that repeats unanswered requests for retryFor. With 0 it sends each once.
func NewClient(nc *nats.Conn, js jetstream.JetStream, retryFor time.Duration) *Client {
	c := &Client{nc: nc, js: js, prefix: jsapi.Prefix(js), retryFor: retryFor, gets: make(chan struct{}, maxGets)}
	inbox := nc.NewRespInbox()
	c.replies = inbox[:strings.LastIndexByte(inbox, '.')] + ".*"
	return c
}

// Ping asks JetStream once whether it is available. It needs no particular permission to publish.
func (c *Client) Ping(ctx context.Context) error {
	if !c.infoDenied.Load() {
		if err := c.ping(ctx, "INFO"); !PublishDenied(err) {
			return err
		}
		c.infoDenied.Store(true)
	}
	if err := c.ping(ctx, "STREAM.INFO."+streamPrefix); !PublishDenied(err) && !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}

func (c *Client) ping(ctx context.Context, api string) error {
	return c.once(ctx, func(ctx context.Context) error {
		reply, err := natsperm.Request(ctx, c.nc, &nats.Msg{Subject: c.prefix + api})
		if errors.Is(err, nats.ErrNoResponders) {
			return jetstream.ErrJetStreamNotEnabled
		}
		if err != nil {
			return err
		}
		answer, err := readAnyAck(reply.Data)
		if answer.Error != nil {
			return answer.Error
		}
		return err
	})
}

// once makes one attempt at a request that publishes to subjects. No answer in time is nats.ErrTimeout;
// context.DeadlineExceeded is always the caller's deadline.
func (c *Client) once(ctx context.Context, request func(context.Context) error, subjects ...string) error {
	return c.onceWithin(ctx, requestTimeout, request, subjects...)
}

// onceWithin is once with another timeout.
func (c *Client) onceWithin(
	ctx context.Context, timeout time.Duration, request func(context.Context) error, subjects ...string,
) error {
	watched, stop := natsperm.Watch(ctx, c.nc, append(subjects, c.replies)...)
	defer stop()
	asking, cancel := context.WithTimeout(watched, timeout)
	defer cancel()
	err := natsperm.Cause(watched, request(asking))
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("%w: no answer within %v", nats.ErrTimeout, timeout)
	}
	return translate(err)
}

// retry repeats an attempt while its failure is Temporary, for c.retryFor. If the connection is down to begin with it
// fails at once, so that the caller can go to another node.
func (c *Client) retry(ctx context.Context, attempt func() error) error {
	end := time.Now().Add(c.retryFor)
	err := attempt()
	if errors.Is(err, nats.ErrReconnectBufExceeded) {
		return err
	}
	for wait := 20 * time.Millisecond; Temporary(err) && time.Now().Before(end); wait = min(2*wait, 500*time.Millisecond) {
		if err := backoff.Sleep(ctx, backoff.Shorten(wait)); err != nil {
			return err
		}
		err = attempt()
	}
	return err
}

// ask sends a request to JetStream's API that is safe to repeat.
func (c *Client) ask(ctx context.Context, api string, request func(context.Context) error) error {
	return c.retry(ctx, func() error { return c.once(ctx, request, c.prefix+api) })
}

func (c *Client) lookUp(ctx context.Context, name string) (s jetstream.Stream, err error) {
	err = c.ask(ctx, "STREAM.INFO."+name, func(ctx context.Context) (err error) {
		s, err = c.js.Stream(ctx, name)
		return err
	})
	return s, err
}

// get repeats an attempt to read one message of the log.
func (l *Log) get(ctx context.Context, attempt func() (Stored, error)) (s Stored, err error) {
	done, err := l.getTurn(ctx)
	if err != nil {
		return s, err
	}
	defer done()
	err = l.retry(ctx, func() (err error) {
		s, err = attempt()
		return err
	})
	return s, err
}

// detail says how much of a frame the caller needs.
type detail int

const (
	wholeFrame detail = iota
	markOnly          // the payload may be left out
)

// frame returns the first frame at or after seq, or the newest one if seq is 0. Its Seq is 0 when there is none.
func (l *Log) frame(ctx context.Context, seq uint64, need detail) (Stored, error) {
	return l.get(ctx, func() (Stored, error) {
		if l.fitsGet(largestMessage) {
			return l.msgGet(ctx, l.record, seq)
		}
		switch local, err := l.isLocal(ctx); {
		case err != nil:
			return Stored{}, err
		case !local:
			return l.remoteFrame(ctx, seq, need)
		}
		return l.msgGet(ctx, l.record, seq)
	})
}

// msgGet makes one attempt to read the first message of a subject at or after seq, or the newest one if seq is 0.
func (l *Log) msgGet(ctx context.Context, subject string, seq uint64) (s Stored, err error) {
	err = l.once(ctx, func(ctx context.Context) (err error) {
		var m *jetstream.RawStreamMsg
		if seq == 0 {
			m, err = l.stream.GetLastMsgForSubject(ctx, subject)
		} else {
			m, err = l.stream.GetMsg(ctx, seq, jetstream.WithGetMsgSubject(subject))
		}
		if err == nil {
			s = Stored{Seq: m.Sequence, Payload: m.Data, Time: m.Time}
		}
		return err
	}, l.prefix+"STREAM.MSG.GET."+l.name)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return s, nil
	}
	return s, err
}

// getTurn waits until a message may be requested. A log that does not answer delays other logs by getOverdue only.
func (l *Log) getTurn(ctx context.Context) (done func(), err error) {
	select {
	case l.logGets <- struct{}{}:
	case <-time.After(l.retryFor + requestTimeout):
		return nil, fmt.Errorf("%w: earlier requests have no answer yet", nats.ErrTimeout)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case l.gets <- struct{}{}:
	case <-ctx.Done():
		<-l.logGets
		return nil, ctx.Err()
	}
	release := sync.OnceFunc(func() { <-l.gets })
	overdue := time.AfterFunc(getOverdue, func() {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		_ = l.nc.FlushWithContext(ctx) // only waits: on a slow link the answer may be queued at the server
		release()
	})
	return func() {
		overdue.Stop()
		release()
		<-l.logGets
	}, nil
}
