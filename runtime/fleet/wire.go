package fleet

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/kv/settle"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/protocol"
)

// Questions and answers are JSON over core NATS. They hold keys, hashes and the reasons of rejections, but no row and no other error.

const (
	maxQuestion = 512 << 10 // bytes
	// maxKeys bounds the keys in a question or an answer, and maxKeyBytes their sum in an answer.
	maxKeys     = 2000
	maxKeyBytes = 256 << 10

	// everyone replaces a node's instance in the subject of a question for all.
	everyone = "all"
	// pingTimeout is how long a process may take to show that it runs.
	pingTimeout = time.Second
	// replySilence is how long askEach waits for the next answer.
	replySilence = 3 * time.Second
	// maxAddressed is how many nodes get a question one by one. For more, it goes to all, and the server copies it.
	maxAddressed = 16
	// A write or a held key takes at most writeBytes besides its key, and the rest of a message at most envelopeBytes.
	writeBytes, envelopeBytes = 128, 512
	// A key with its sum takes at most sumBytes more than the key.
	sumBytes = 24
	// An inbox has room for this many answers to a question for one node, or for all.
	answersOfOne, answersOfAll = 64, 64 << 10
)

// The kinds of questions. A message to one node without a body is a ping.
const (
	askStatus    = "status"
	askServes    = "serves"   // Writes, or Head
	askReceived  = "received" // Page
	askHeld      = "held"     // Keys
	askCompare   = "compare"  // compare your mirror now
	askDoubt     = "doubt"    // compare it soon
	askSplit     = "split"
	askSums      = "sums"      // Cut, and Keys as the bounds between ranges
	askList      = "list"      // Cut, From and To
	askPermit    = "permit"    // Head and Checked
	askUnwritten = "unwritten" // Head, and Checked as the keys of other nodes
	askLook      = "look"      // for the permit
)

type question struct {
	Kind   string   `json:"kind"`
	Writes []write  `json:"writes,omitempty"`
	Keys   []string `json:"keys,omitempty"`
	// Head asks about everything up to it.
	Head *settle.Head `json:"head,omitempty"`
	// Render makes the answer about Head or Writes cover the functions of Render.
	Render bool `json:"render,omitempty"`
	// FromRender means that a function of Render asks, so the answer skips those that are waiting for the fleet.
	FromRender bool `json:"from_render,omitempty"`
	// Page is the number of a page of receipts.
	Page uint64 `json:"page,omitempty"`
	// Cut leaves out the rows with a higher revision.
	Cut uint64 `json:"cut,omitempty"`
	// From is the first key of a range and To the one after it. Empty is no bound.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Served asks about the rows that reads return, in place of the newest records. A scan then covers only the rejected keys.
	Served bool `json:"served,omitempty"`
	// Coverage adds that to the answer about Head.
	Coverage bool `json:"coverage,omitempty"`
	// Checked is the scope that a permit for the log at Head was checked for.
	Checked string `json:"checked,omitempty"`
	// MaxBytes is the size of the largest message on the asker's connection, or 0 if that is unknown.
	MaxBytes int `json:"max_bytes,omitempty"`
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
	Home     *home            `json:"home,omitempty"`
	// Mirror is set in the answers about a head and a comparison, if the node follows a mirror.
	Mirror *mirror `json:"mirror,omitempty"`
	// Coverage is set if the question asks for it.
	Coverage *coverage `json:"coverage,omitempty"`
	// Account comes with it if the node waits for a permit.
	Account *shares.Account `json:"account,omitempty"`
	// Overlaps means that the process is about to replace another of its name.
	Overlaps bool `json:"overlaps,omitempty"`
	// OnHead means that Serving is about the question's Head. The waits of release 8a9e48cf need it.
	OnHead bool `json:"on_head,omitempty"`
	// CatchingUp reports whether the node is still loading updates, or asking its peers for evicted rows. It is set
	// only if OnHead is true.
	CatchingUp bool `json:"catching_up,omitempty"`
	// ShowsServed, in a status, means that the node knows question.Served. Release 8a9e48cf compares no other node.
	ShowsServed bool `json:"shows_served,omitempty"`
	// HaltedAt is the revision of Node.Key if the fold has stopped because it rejected that value.
	HaltedAt uint64      `json:"halted_at,omitempty"`
	Received settle.Page `json:"received,omitempty"`
	// Working means that the answer follows, and Failed that the node is busy or can't read its store.
	Working bool `json:"working,omitempty"`
	Failed  bool `json:"failed,omitempty"`

	Keys []string `json:"keys,omitempty"`
	Sums []uint64 `json:"sums,omitempty"`
	// Next is the first key that a listing left out.
	Next string `json:"next,omitempty"`
	Held []held `json:"held,omitempty"`
}

// encode returns the answer in at most limit bytes if it can. For that it leaves out details on which no result depends.
func (a answer) encode(limit int) ([]byte, error) {
	body, err := json.Marshal(a)
	if len(body) <= limit {
		return body, err
	}
	n := &a.Node
	n.Detail = ""
	n.FailingKeys, n.Rejected = nil, n.Rejected[:min(len(n.Rejected), 1)]
	if len(n.Scope) > maxLabelBytes { // equal scopes must stay equal
		n.Scope = fmt.Sprintf("%.64s... (%x)", n.Scope, xxhash.Sum64String(n.Scope))
	}
	for {
		body, err = json.Marshal(a)
		if len(body) <= limit || len(n.Elections) == 0 {
			return body, err
		}
		n.Elections = n.Elections[:len(n.Elections)/2]
	}
}

// held is one key on one node. Sum is 0 if it has no value there.
type held struct {
	Cursor   uint64 `json:"cursor"`
	Revision uint64 `json:"rev,omitempty"`
	Sum      uint64 `json:"sum,omitempty"`
	Keeps    bool   `json:"keeps,omitempty"`
	// Rejected means that Revision and Sum are of the last good row, and NoTable that the node has no table for the key.
	// They are set only for question.Served.
	Rejected bool `json:"rejected,omitempty"`
	NoTable  bool `json:"no_table,omitempty"`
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

// maxBytes returns the size of the largest question.
func (c channel) maxBytes() int {
	if limit := c.nc.MaxPayload(); limit > 0 { // it is 0 before the first connection
		return int(min(limit, maxQuestion))
	}
	return maxQuestion
}

// pages divides writes into parts that each fit in a question, and whose answers fit in a message.
func (c channel) pages(writes []write) iter.Seq[[]write] {
	return func(yield func([]write) bool) {
		room := c.maxBytes() - envelopeBytes
		first, size := 0, 0
		for i, w := range writes {
			key, _ := json.Marshal(w.Key) // a string always encodes
			cost := len(key) + writeBytes
			if i > first && (i-first == maxKeys || size+cost > room) {
				if !yield(writes[first:i]) {
					return
				}
				first, size = i, 0
			}
			size += cost
		}
		if first < len(writes) {
			yield(writes[first:])
		}
	}
}

// askEach asks some nodes a question that needs no scan. It returns their first answers by instance, without the failed ones.
func (c channel) askEach(ctx context.Context, q question, nodes []*Node) (map[string]*answer, error) {
	var instances []string
	for _, n := range nodes {
		instances = append(instances, n.instance)
	}
	if len(instances) > maxAddressed {
		return c.collect(ctx, q, []string{everyone}, instances, replySilence)
	}
	return c.collect(ctx, q, instances, instances, replySilence)
}

// collect sends a question to the recipients, and returns the first answer of each instance unless it failed. It gives up
// on the others after a silence.
func (c channel) collect(ctx context.Context, q question, recipients, instances []string, silence time.Duration) (map[string]*answer, error) {
	pending, answers := map[string]bool{}, map[string]*answer{}
	for _, i := range instances {
		pending[i] = true
	}
	ctx, in, stop, err := c.listen(ctx, recipients...)
	if err != nil {
		return nil, err
	}
	defer stop()
	if err := in.send(q, recipients...); err != nil {
		return nil, err
	}
	for len(pending) > 0 {
		a, err := in.next(ctx, time.Now().Add(silence))
		if a == nil {
			return answers, err
		}
		if a.Working || !pending[a.Instance] {
			continue
		}
		delete(pending, a.Instance)
		if !a.Failed {
			answers[a.Instance] = a
		}
	}
	return answers, nil
}

// inbox receives the answers to some questions.
type inbox struct {
	channel
	subject  string
	messages *queue
}

// listen opens an inbox for questions to some instances. The context also ends if the server denies one of the subjects.
func (c channel) listen(ctx context.Context, instances ...string) (_ context.Context, _ inbox, stop func(), err error) {
	subjects := []string{natsperm.FleetReply(c.bucket) + rand.Text()}
	room := answersOfOne * len(instances)
	for _, i := range instances {
		subjects = append(subjects, c.ask(i))
		if i == everyone {
			room = answersOfAll
		}
	}
	ctx, unwatch := natsperm.Watch(ctx, c.nc, subjects...)
	in := inbox{c, subjects[0], newQueue(room)}
	sub, err := c.nc.Subscribe(in.subject, in.messages.add)
	if err != nil {
		unwatch()
		return nil, inbox{}, nil, err
	}
	return ctx, in, func() { unwatch(); _ = sub.Unsubscribe() }, nil
}

func (in inbox) send(q question, instances ...string) error {
	q.MaxBytes = in.maxBytes()
	body, err := json.Marshal(q)
	if limit := in.maxBytes(); len(body) > limit {
		return fmt.Errorf("the keys take %d bytes; at most %d fit in a question", len(body), limit)
	}
	for _, i := range instances {
		if err == nil {
			err = in.publish(i, body)
		}
	}
	return err
}

// next returns the next answer, or nil if none has come by the deadline.
func (in inbox) next(ctx context.Context, deadline time.Time) (*answer, error) {
	if len(in.messages.ready) > 0 && time.Since(deadline) < time.Second { // it came in time, but the reader was slow
		deadline = time.Now().Add(time.Second)
	}
	for {
		msg, err := in.receive(ctx, deadline)
		if msg == nil {
			return nil, err
		}
		var a answer
		if json.Unmarshal(msg.Data, &a) == nil && isToken(a.Instance) {
			return &a, nil
		}
	}
}

// receive returns the next message, or nil if none has come by the deadline.
func (in inbox) receive(ctx context.Context, deadline time.Time) (msg *nats.Msg, err error) {
	select {
	case <-in.messages.ready:
		msg = in.messages.take()
	case <-time.After(time.Until(deadline)):
	case <-ctx.Done():
	}
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case in.nc.IsClosed():
		return nil, nats.ErrConnectionClosed
	}
	return msg, nil
}

// ping reports whether an instance runs and is connected.
func (c channel) ping(ctx context.Context, instance string) (bool, error) {
	ctx, in, stop, err := c.listen(ctx, instance)
	if err != nil {
		return false, err
	}
	defer stop()
	if err := in.publish(instance, nil); err != nil {
		return false, err
	}
	msg, err := in.receive(ctx, time.Now().Add(pingTimeout))
	if msg == nil {
		return false, err
	}
	code, _ := jsapi.Status(msg)
	return code != jsapi.StatusNoResponders, nil
}
