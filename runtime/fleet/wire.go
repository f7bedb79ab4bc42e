package fleet

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/runtime/protocol"
)

// Questions and answers are JSON over core NATS. They hold keys, codes and hashes, never a value or the text of an error.

const (
	maxQuestion = 512 << 10 // bytes
	// maxKeys bounds the keys in a question or an answer, and maxKeyBytes their sum in an answer.
	maxKeys     = 2000
	maxKeyBytes = 256 << 10

	// everyone replaces a node's instance in the subject of a question for all.
	everyone = "all"
	// pingTimeout is how long a process may take to show that it runs.
	pingTimeout = time.Second
)

// The kinds of questions. A message to one node without a body is a ping.
const (
	askStatus = "status"
	askServes = "serves" // Writes
	askHeld   = "held"   // Keys
	askSplit  = "split"
	askSums   = "sums" // Cut, and Keys as the bounds between ranges
	askList   = "list" // Cut, From and To
)

type question struct {
	Kind   string   `json:"kind"`
	Writes []write  `json:"writes,omitempty"`
	Keys   []string `json:"keys,omitempty"`
	// Cut leaves out the rows with a higher revision.
	Cut uint64 `json:"cut,omitempty"`
	// From is the first key of a range and To the one after it. Empty is no bound.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
}

type write struct {
	Key      string `json:"key"`
	Log      int64  `json:"log"`
	Revision uint64 `json:"rev"`
	UnixNano int64  `json:"time"`
	Removes  bool   `json:"removes,omitempty"`
}

type answer struct {
	// Instance identifies one run of a process.
	Instance string           `json:"instance"`
	Node     Node             `json:"node"`
	Serving  protocol.Serving `json:"serving,omitempty"`
	// Working means that the answer follows, and Failed that the node is busy or can't read its store.
	Working bool `json:"working,omitempty"`
	Failed  bool `json:"failed,omitempty"`

	Keys []string `json:"keys,omitempty"`
	Sums []uint64 `json:"sums,omitempty"`
	// Next is the first key that a listing left out.
	Next string `json:"next,omitempty"`
	Held []held `json:"held,omitempty"`
}

// held is one key on one node. Sum is 0 if it has no value there.
type held struct {
	Cursor   uint64 `json:"cursor"`
	Revision uint64 `json:"rev,omitempty"`
	Sum      uint64 `json:"sum,omitempty"`
	Keeps    bool   `json:"keeps,omitempty"`
}

// channel is the subjects of one fleet on one connection.
type channel struct {
	nc     *nats.Conn
	bucket string
}

func (c channel) ask(instance string) string { return natsperm.FleetAsk(c.bucket) + instance }

// isReply reports whether a node may answer on subject. With any other subject, the sender of a question could make a
// node publish with the node's permissions, to a key of the bucket for one.
func (c channel) isReply(subject string) bool {
	id, ok := strings.CutPrefix(subject, natsperm.FleetReply(c.bucket))
	return ok && isToken(id)
}

func isToken(s string) bool {
	return s != "" && len(s) <= 64 && !strings.ContainsFunc(s, func(r rune) bool { return (r < 'A' || r > 'Z') && (r < '0' || r > '9') })
}

// inbox receives the answers to some questions.
type inbox struct {
	channel
	sub *nats.Subscription
}

// listen opens an inbox for questions to some instances. The context also ends if the server denies one of the subjects.
func (c channel) listen(ctx context.Context, instances ...string) (_ context.Context, _ inbox, stop func(), err error) {
	subjects := []string{natsperm.FleetReply(c.bucket) + rand.Text()}
	for _, i := range instances {
		subjects = append(subjects, c.ask(i))
	}
	ctx, unwatch := natsperm.Watch(ctx, c.nc, subjects...)
	sub, err := c.nc.SubscribeSync(subjects[0])
	if err != nil {
		unwatch()
		return nil, inbox{}, nil, err
	}
	return ctx, inbox{c, sub}, func() { unwatch(); _ = sub.Unsubscribe() }, nil
}

func (in inbox) send(q question, instances ...string) error {
	body, err := json.Marshal(q)
	if len(body) > maxQuestion {
		return fmt.Errorf("the keys take %d bytes; at most %d fit in a question", len(body), maxQuestion)
	}
	for _, i := range instances {
		if err == nil {
			err = in.nc.PublishRequest(in.ask(i), in.sub.Subject, body)
		}
	}
	return err
}

// next returns the next answer, or nil if none has come by the deadline.
func (in inbox) next(ctx context.Context, deadline time.Time) (*answer, error) {
	if n, _, _ := in.sub.Pending(); n > 0 && time.Since(deadline) < time.Second { // it came in time, but the reader was slow
		deadline = time.Now().Add(time.Second)
	}
	until, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		msg, err := in.sub.NextMsgWithContext(until)
		var a answer
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, context.DeadlineExceeded):
			return nil, nil
		case errors.Is(err, nats.ErrNoResponders):
		case err != nil:
			return nil, err
		case json.Unmarshal(msg.Data, &a) == nil && isToken(a.Instance):
			return &a, nil
		}
	}
}

// ping reports whether an instance runs and is connected.
func (c channel) ping(ctx context.Context, instance string) (bool, error) {
	ctx, in, stop, err := c.listen(ctx, instance)
	if err != nil {
		return false, err
	}
	defer stop()
	if err := c.nc.PublishRequest(c.ask(instance), in.sub.Subject, nil); err != nil {
		return false, err
	}
	until, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	_, err = in.sub.NextMsgWithContext(until)
	if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) {
		return false, context.Cause(ctx)
	}
	return err == nil, natsperm.Cause(ctx, err)
}
