package natskv

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/runtime/kv"
)

// consumerConfig is the part of a consumer's settings that this package uses.
type consumerConfig struct {
	Name              string        `json:"name"`
	DeliverPolicy     string        `json:"deliver_policy"`
	OptStartSeq       uint64        `json:"opt_start_seq,omitempty"`
	AckPolicy         string        `json:"ack_policy"`
	ReplayPolicy      string        `json:"replay_policy"`
	FilterSubject     string        `json:"filter_subject,omitempty"`
	FilterSubjects    []string      `json:"filter_subjects,omitempty"`
	HeadersOnly       bool          `json:"headers_only,omitempty"`
	InactiveThreshold time.Duration `json:"inactive_threshold"`
	Replicas          int           `json:"num_replicas"`
	MemoryStorage     bool          `json:"mem_storage"`
}

// consumerState is the part of a new consumer's info that this package uses.
type consumerState struct {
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

// maxCreateSubject keeps a request within the server's max_control_line. A filter that does not fit is in the body only.
const maxCreateSubject = 900

const (
	deliverLastPerSubject = "last_per_subject"
	consumerPrefix        = "fold-"
	maxConsumerName       = 32
)

// newConsumerConfig returns the settings of a consumer of this package, within the stream's limits.
func (b *Bucket) newConsumerConfig(stream *jetstream.StreamConfig, scope kv.Scope, deliver string) consumerConfig {
	c := consumerConfig{
		DeliverPolicy: deliver, AckPolicy: "none", ReplayPolicy: "instant",
		InactiveThreshold: b.cfg.Watch.InactiveThreshold, Replicas: 1, MemoryStorage: true,
	}
	if limit := stream.ConsumerLimits.InactiveThreshold; limit > 0 {
		c.InactiveThreshold = min(c.InactiveThreshold, limit)
	}
	filters, _ := scope.Filters()
	for i, f := range filters {
		filters[i] = b.prefix + f
	}
	if len(filters) == 1 {
		c.FilterSubject = filters[0]
	} else {
		c.FilterSubjects = filters
	}
	return c
}

// abandonTimeout bounds the clean-up after an open that failed or was cancelled.
const abandonTimeout = time.Second

// keyWalk returns how long a server may take to visit each of a stream's subjects. It does that when it creates a consumer, and
// again before the first delivery, without sending heartbeats. Asking again sooner would only start it over.
func keyWalk(subjects uint64) time.Duration { return time.Duration(subjects) * 5 * time.Microsecond }

// createConsumer creates a consumer with a random name. A cluster may place it on a replica that is down, so on a
// replicated stream each attempt uses a new name, and all but the first to answer are deleted.
func (a api) createConsumer(ctx context.Context, info *jetstream.StreamInfo, c consumerConfig) (consumerState, error) {
	stream := &info.Config
	// Wait a little longer than ctx: the server could handle the deletion before the creation.
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		_ = backoff.Sleep(later, abandonTimeout)
		cancel()
	})()
	every, maxNames := resendEvery, 1
	switch {
	case stream.Replicas <= 1:
	case c.DeliverPolicy == deliverLastPerSubject && stream.MaxMsgsPerSubject != 1:
		maxNames = 4 // the server builds a list of all keys for each
	default:
		every, maxNames = resendEvery/2, math.MaxInt
	}
	if c.DeliverPolicy == deliverLastPerSubject {
		every += keyWalk(info.State.NumSubjects) / 2
	}
	var mu sync.Mutex
	var names []string
	state, err := resend(later, a, every, func(ctx context.Context) (consumerState, error) {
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
		if refused := len(names) == 1 && apiCode(err) == codeConsumerLimit; name != state.Name && !refused {
			a.discardConsumer(stream.Name, name)
		}
	}
	if err != nil && later.Err() != nil {
		err = ctx.Err()
	}
	if apiCode(err) == codeConsumerLimit {
		err = &consumerLimitError{command: a.checkCommand(stream.Name, "--fix", fmt.Sprint("--max-consumers ", maxConsumers)), err: err}
	}
	return state, err
}

func (a api) sendCreate(ctx context.Context, stream string, c consumerConfig) (state consumerState, err error) {
	subject := "CONSUMER.CREATE." + stream + "." + c.Name
	if c.FilterSubject != "" && len(subject)+len(c.FilterSubject) < maxCreateSubject {
		subject += "." + c.FilterSubject
	}
	req := struct {
		Stream string         `json:"stream_name"`
		Config consumerConfig `json:"config"`
		Action string         `json:"action"`
	}{stream, c, "create"}
	if _, err := a.send(ctx, subject, req, &state); err != nil {
		return consumerState{}, err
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
	return fmt.Sprintf("each fold needs one consumer, and one more during an audit; raise the limit with %s, "+
		"and the account's max_consumers if it has one; where neither is set, the server's default_max_consumers of 1000 applies", e.command)
}
