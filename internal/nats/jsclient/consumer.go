package jsclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// MaxConsumers is the limit that a new bucket names, where the server has a lower default.
const MaxConsumers = 100_000

// PullExpires is how long the server keeps a request.
const PullExpires = 30 * time.Second

// ErrNoDelivery means that a pull request or its response was dropped. In a cluster, either can overtake the interest
// in it.
var ErrNoDelivery = errors.New("the consumer has delivered nothing")

// ConsumerConfig is the part of a consumer's settings that the adapter uses.
type ConsumerConfig struct {
	Name              string        `json:"name"`
	DeliverPolicy     string        `json:"deliver_policy"`
	OptStartSeq       uint64        `json:"opt_start_seq,omitempty"`
	OptStartTime      time.Time     `json:"opt_start_time,omitzero"`
	AckPolicy         string        `json:"ack_policy"`
	ReplayPolicy      string        `json:"replay_policy"`
	FilterSubject     string        `json:"filter_subject,omitempty"`
	FilterSubjects    []string      `json:"filter_subjects,omitempty"`
	HeadersOnly       bool          `json:"headers_only,omitempty"`
	InactiveThreshold time.Duration `json:"inactive_threshold"`
	Replicas          int           `json:"num_replicas"`
	MemoryStorage     bool          `json:"mem_storage"`
}

// ConsumerState is the part of a new consumer's info that the adapter uses.
type ConsumerState struct {
	Name   string `json:"name"`
	Config struct {
		MaxBatch int `json:"max_batch"`
	} `json:"config"`
	Delivered struct {
		Stream uint64 `json:"stream_seq"`
	} `json:"delivered"`
	NumPending uint64 `json:"num_pending"`
	Cluster    struct {
		Leader string `json:"leader"`
	} `json:"cluster"`
}

// IsOnLeader reports whether the consumer is on the server that info names as the stream's leader.
func (s ConsumerState) IsOnLeader(info *jetstream.StreamInfo) bool {
	return info.Config.Replicas <= 1 || info.Cluster == nil || s.Cluster.Leader == info.Cluster.Leader
}

// maxCreateSubject keeps a request within the server's max_control_line. A filter that does not fit is in the body
// only.
const maxCreateSubject = 900

const (
	DeliverLastPerSubject = "last_per_subject"
	consumerPrefix        = "fold-"
	maxConsumerName       = 32
)

// AbandonTimeout bounds the clean-up after an open that failed or was cancelled.
const AbandonTimeout = time.Second

// KeyWalk returns how long a server may take to visit each of a stream's subjects. It does that when it creates a
// consumer, and again before the first delivery, without sending heartbeats. Asking again sooner would only start it
// over.
func KeyWalk(subjects uint64) time.Duration { return time.Duration(subjects) * 5 * time.Microsecond }

// CreateConsumer creates a consumer with a random name. A cluster may place it on a replica that is down, so on a
// replicated stream each attempt uses a new name, and all but the first to answer are deleted.
func (a API) CreateConsumer(ctx context.Context, info *jetstream.StreamInfo, c ConsumerConfig) (ConsumerState, error) {
	stream := &info.Config
	// Wait a little longer than ctx: the server could handle the deletion before the creation.
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		_ = backoff.Sleep(later, AbandonTimeout)
		cancel()
	})()
	var list listWait
	every, maxNames := ResendEvery, 1
	switch {
	case stream.Replicas <= 1:
	case c.DeliverPolicy == DeliverLastPerSubject && stream.MaxMsgsPerSubject != 1:
		maxNames = 4 // the server builds a list of all keys for each
		list.until = time.Now().Add(min(queuedLists*KeyWalk(info.State.NumSubjects), a.timeout/3))
	default:
		every, maxNames = ResendEvery/2, math.MaxInt
	}
	if c.DeliverPolicy == DeliverLastPerSubject {
		every += KeyWalk(info.State.NumSubjects) / 2
	}
	var mu sync.Mutex
	var names []string
	state, err := Resend(later, a, every, func(ctx context.Context) (ConsumerState, error) {
		if list.isUnderWay(ctx, a, stream.Name) {
			<-ctx.Done() // the earlier request has the result
			return ConsumerState{}, ctx.Err()
		}
		list.unanswered.Add(1)
		defer list.unanswered.Add(-1)

		mu.Lock()
		if len(names) < maxNames {
			names = append(names, consumerPrefix+nuid.Next())
		}
		named := c
		named.Name = names[len(names)-1]
		mu.Unlock()
		return a.sendCreate(ctx, stream.Name, named)
	})
	for _, name := range names {
		if refused := len(names) == 1 && Code(err) == CodeConsumerLimit; name != state.Name && !refused {
			a.DiscardConsumer(stream.Name, name)
		}
	}
	if err != nil && later.Err() != nil {
		err = ctx.Err()
	}
	if Code(err) == CodeConsumerLimit {
		fix := a.CheckCommand(stream.Name, "--fix", fmt.Sprint("--max-consumers ", MaxConsumers))
		err = &consumerLimitError{command: fix, err: err}
	}
	return state, err
}

// queuedLists is how many lists of keys a healthy server may have to build before it answers, as when a fleet starts.
const queuedLists = 20

// listWait holds back the copies of a request for which the server lists many keys, since each would add a list.
type listWait struct {
	until      time.Time
	unanswered atomic.Int32
	checking   sync.Mutex
}

// isUnderWay reports whether an earlier request is likely to be answered, because every replica is still running.
func (w *listWait) isUnderWay(ctx context.Context, a API, stream string) bool {
	if w.unanswered.Load() == 0 || time.Now().After(w.until) {
		return false
	}
	if !w.checking.TryLock() {
		return true
	}
	defer w.checking.Unlock()

	bounded, cancel := context.WithDeadline(ctx, w.until)
	defer cancel()

	info, err := a.StreamInfo(bounded, stream)
	if err != nil {
		return ctx.Err() != nil
	}
	return UnanimousLeader(info) != "" && slices.Max(silencesOf(info)) < ResendEvery.Nanoseconds()
}

func (a API) sendCreate(ctx context.Context, stream string, c ConsumerConfig) (state ConsumerState, err error) {
	subject := "CONSUMER.CREATE." + stream + "." + c.Name
	if c.FilterSubject != "" && len(subject)+len(c.FilterSubject) < maxCreateSubject {
		subject += "." + c.FilterSubject
	}
	req := struct {
		Stream string         `json:"stream_name"`
		Config ConsumerConfig `json:"config"`
		Action string         `json:"action"`
	}{stream, c, "create"}
	if _, err := a.Send(ctx, subject, req, &state); err != nil {
		return ConsumerState{}, err
	}
	state.Name = c.Name
	return state, nil
}

// consumerLimitError means that the server refused one more consumer.
type consumerLimitError struct {
	command string // raises the limit
	err     error
}

func (e *consumerLimitError) Error() string { return e.err.Error() }

func (e *consumerLimitError) Unwrap() error { return e.err }

// Hint returns advice for the operator.
func (e *consumerLimitError) Hint() string {
	return fmt.Sprintf("each node needs one consumer, and one more during an audit; raise the limit with %s, "+
		"and the account's max_consumers if it has one; "+
		"where neither is set, the server's default_max_consumers of 1000 applies", e.command)
}

// PullOne has a consumer deliver one message to sub. That is zero if the consumer has none.
func (a API) PullOne(ctx context.Context, consumer string, sub *nats.Subscription) (StoredMsg, error) {
	messages, err := a.Pull(ctx, consumer, sub, 1, 0)
	if len(messages) == 0 {
		return StoredMsg{}, err
	}
	return messages[0], nil
}

// Pull has a consumer deliver to sub what it has now, up to a number of messages and of bytes. 0 bytes is no limit.
func (a API) Pull(ctx context.Context, consumer string, sub *nats.Subscription, batch, bytes int) ([]StoredMsg, error) {
	const noMessages = "404"
	next := a.Prefix + "CONSUMER.MSG.NEXT." + consumer
	ctx, stop := natsperm.Watch(ctx, a.Conn, next)
	defer stop()
	request := fmt.Appendf(nil, `{"batch":%d,"max_bytes":%d,"no_wait":true}`, batch, bytes)
	if err := a.Conn.PublishRequest(next, sub.Subject, request); err != nil {
		return nil, err
	}

	var parser jsapi.AckParser
	messages := make([]StoredMsg, 0, batch)
	for len(messages) < batch {
		m, err := sub.NextMsgWithContext(ctx)
		switch {
		case errors.Is(err, nats.ErrNoResponders):
			return nil, ErrNoDelivery
		case err != nil:
			return nil, cmp.Or(context.Cause(ctx), err)
		}
		ack, isMessage := parser.Parse(m.Reply)
		if !isMessage {
			if code, text := jsapi.Status(m); code != noMessages && len(messages) == 0 {
				return nil, fmt.Errorf("%w: status %s %s", ErrNoDelivery, code, text)
			}
			break
		}
		messages = append(messages, StoredMsg{
			Subject: m.Subject, Seq: ack.StreamSeq, Data: m.Data, Time: time.Unix(0, ack.UnixNano), Delivered: m.Header,
		})
		if ack.Pending == 0 {
			break
		}
	}
	return messages, nil
}
