package heal

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/task"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// This file keeps a new node from creating an empty bucket in the place of a lost one. A node whose bucket is missing,
// and whose rows may be the last copy, is a holder. Nothing here uses NATS while the bucket exists.

// Domains are the JetStream domain that a client names, and that of its server. Either may be "".
type Domains struct{ Named, OfServer string }

// ofBucket returns the domain of the client's bucket.
func (d Domains) ofBucket() string { return cmp.Or(d.Named, d.OfServer) }

// mayBe reports whether the client's bucket may be the one in a domain. A question crosses leaf nodes, where another
// domain may have a bucket of the same name.
func (d Domains) mayBe(domain string) bool {
	isImported := d.Named == natsperm.DefaultDomain && domain == d.OfServer // that name stands for another account
	return domain == "" || d.ofBucket() == "" || d.ofBucket() == domain || isImported
}

// AnswerAsHolder adds a task that answers [CheckNoHolder] for as long as f is a holder.
func AnswerAsHolder(c Config, domains func() Domains, f *runtime.Fold, hasRows func() bool) {
	group := &membership{nc: c.JS.Conn(), quiet: true, handle: func(m *nats.Msg) {
		if strings.HasPrefix(m.Reply, natsperm.HolderReply(c.Bucket)) && domains().mayBe(string(m.Data)) {
			_ = m.Respond(nil)
		}
	}}
	check := func(context.Context) (task.Next, error) {
		s := core.Follower(f).Status()
		holds := errors.Is(s.WatchErr, kv.ErrBucketNotFound) && core.Follower(f).KeepsRowsOfLostBucket()
		switch listens := len(group.subjects) > 0; {
		case holds && !listens && hasRows():
			group.queue = "holders." + domains().ofBucket() // a holder in another domain must not take the question
			group.join(natsperm.HolderAsk(c.Bucket))
		case !holds && listens && s.WatchErr == nil:
			group.join()
		}
		if s.WatchErr != nil || !s.Hydrated { // a new error sends no signal
			return task.After(time.Second), nil
		}
		return task.Next{Rest: time.Second}, nil // each commit sends a signal
	}
	g := core.Tasks(f)
	g.Add(task.Task{
		Name: "answer as holder", Do: check, Wake: []*task.Signal{&g.Changed}, Finish: func() { group.join() },
	})
}

// CheckNoHolder returns a *HeldError if a holder replies. A user who may not ask gets nil.
func CheckNoHolder(ctx context.Context, nc *nats.Conn, bucket string, domains Domains) error {
	natsperm.Expect(nc, natsperm.HolderAsk(bucket), natsperm.HolderReply(bucket))
	msg := &nats.Msg{
		Subject: natsperm.HolderAsk(bucket), Reply: natsperm.HolderReply(bucket) + rand.Text(),
		Data: []byte(domains.ofBucket()),
	}
	if came, _ := request(ctx, nc, msg, func(*nats.Msg) bool { return true }); !came {
		return ctx.Err()
	}
	return &HeldError{Bucket: bucket}
}

// HeldError means that a missing bucket was not created.
type HeldError struct{ Bucket string }

func (e *HeldError) Error() string {
	const text = "bucket %q is missing, and a running node holds its rows, so this node does not create an empty one"
	return fmt.Sprintf(text, e.Bucket)
}

// Hint returns advice for the operator.
func (e *HeldError) Hint() string {
	return "to keep the rows, run `fold bucket create " + e.Bucket + "` with its earlier settings, and then " +
		"`fold recover \"$STORE\"` with the directory of such a node; to start without them, stop those nodes first"
}
