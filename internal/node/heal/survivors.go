package heal

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/task"
)

// This file keeps a new node from taking a lost bucket for an empty one. A node whose bucket is missing or was
// re-created, and whose rows may be the last copy, is a survivor. The same question finds the nodes that keep evicted
// rows, in case the bucket's limit was removed. Other nodes don't listen.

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

// The replies of a node. An earlier release knows only the first.
const (
	holdsLost = ""
	// keepsEvicted comes from a node that follows the asker's bucket, and keeps rows that the bucket has evicted.
	keepsEvicted = "kept"
	// holdsNothing is only for a writer, who would otherwise wait.
	holdsNothing = "none"
)

// logHeader has the creation time of the asker's bucket. It is left out if the bucket is missing.
const logHeader = "Fold-Log"

// writerHeader is set by a command that is about to write. It also asks about a bucket that was restored.
const writerHeader = "Fold-Writer"

// answerAsSurvivor adds a task that listens for as long as the node may have something to reply.
func (n *node) answerAsSurvivor() {
	group := &membership{nc: n.JS.Conn(), quiet: true, handle: func(m *nats.Msg) {
		if !strings.HasPrefix(m.Reply, natsperm.SurvivorReply(n.Bucket)) || !n.Domains().mayBe(string(m.Data)) {
			return
		}
		if m.Header.Get(writerHeader) != "" {
			_ = m.Respond([]byte(n.writerReply()))
		} else if reply, ok := n.survivorReply(m.Header.Get(logHeader)); ok {
			_ = m.Respond([]byte(reply))
		}
	}}
	check := func(context.Context) (task.Next, error) {
		s := n.f.Status()
		// A survivor in another domain, or a node of another bucket, must not take the question.
		queue := fmt.Sprint("holders.", n.Domains().ofBucket(), ".", n.f.LogCreated())
		switch {
		case n.holdsLost(&s):
			queue += ".lost"
		case n.mayHoldLost(&s):
		case n.hasEvicted.Load():
			queue += ".kept"
		default:
			queue = ""
		}

		if queue == "" || (queue != group.queue && !n.f.MayHaveLastingRows()) {
			group.queue = ""
			group.join()
		} else if queue != group.queue {
			group.queue = queue
			group.join(natsperm.SurvivorAsk(n.Bucket))
		}
		if queue != group.queue { // the next check scans the rows again
			return task.Next{Rest: time.Second}, nil
		}
		return task.Next{}, nil
	}
	n.tasks.Add(task.Task{
		Name: "answer as survivor", Do: check, Wake: []*task.Signal{&n.tasks.Changed, &n.evictedChanged},
		Finish: func() { group.join() },
	})
}

// mayHoldLost reports whether the node's rows may be of a bucket that is gone. It may not know yet why its watch has
// ended. A node that was pointed at another bucket has lost nothing, and must not stop the new nodes there.
func (n *node) mayHoldLost(s *follower.Status) bool {
	hasServed := (s.Hydrated || s.Resumed) && s.Phase != machine.PhaseStopping
	mayBeGone := (s.WatchErr != nil || s.LogChanged()) && !s.HasMoved()
	return hasServed && mayBeGone && n.f.KeepsRowsOfLostBucket()
}

// holdsLost reports whether the node knows that the bucket has lost writes which a recovery would take from it.
func (n *node) holdsLost(s *follower.Status) bool {
	return n.mayHoldLost(s) && s.LogChanged() && !capability.Of(n.f.Store()).InMemory
}

func (n *node) writerReply() string {
	switch s := n.f.Status(); {
	case n.holdsLost(&s):
		return holdsLost
	case n.hasEvicted.Load():
		return keepsEvicted
	}
	return holdsNothing
}

// survivorReply returns the reply to a node that has found the bucket with a creation time, or none. It returns false
// if there is nothing to say.
func (n *node) survivorReply(log string) (reply string, ok bool) {
	s := n.f.Status()
	switch {
	case log == fmt.Sprint(n.f.LogCreated()):
		return keepsEvicted, n.hasEvicted.Load()
	case log == "" && capability.Of(n.f.Store()).InMemory: // it waits for a new bucket to be filled
		return "", false
	}
	return holdsLost, n.mayHoldLost(&s)
}

// askSurvivors returns the first reply. log is the creation time of the bucket, or 0 if it is missing. A user who may
// not ask gets no reply.
func askSurvivors(
	ctx context.Context, nc *nats.Conn, bucket string, domains Domains, log int64,
) (reply string, ok bool) {
	natsperm.Expect(nc, natsperm.SurvivorAsk(bucket), natsperm.SurvivorReply(bucket))
	end, _ := peerask.Request(ctx, nc, survivorQuestion(bucket, domains, log), replyTimeout, func(m *nats.Msg) bool {
		reply = string(m.Data)
		return true
	})
	return reply, end == peerask.Answered
}

func survivorQuestion(bucket string, domains Domains, log int64) *nats.Msg {
	msg := &nats.Msg{
		Subject: natsperm.SurvivorAsk(bucket), Reply: natsperm.SurvivorReply(bucket) + rand.Text(),
		Header: nats.Header{}, Data: []byte(domains.ofBucket()),
	}
	if log != 0 {
		msg.Header.Set(logHeader, fmt.Sprint(log))
	}
	return msg
}

// Standing says which rows the running nodes have and the bucket lacks.
type Standing struct {
	// IsLost is true if the bucket was re-created or restored, and is not yet recovered.
	IsLost bool
	// KeepsEvicted is true if a node keeps evicted rows, even if the bucket no longer has a limit.
	KeepsEvicted bool
}

// AskStanding asks for a command that is about to write. log is the creation time of the bucket. On an ordinary day no
// node listens, and the server says so at once. A user who may not ask gets the zero value.
func AskStanding(ctx context.Context, js jetstream.JetStream, bucket string, log int64) (s Standing) {
	domains := Domains{Named: jsapi.Domain(jsapi.Prefix(js)), OfServer: js.Conn().ConnectedDomain()}
	natsperm.Expect(js.Conn(), natsperm.SurvivorAsk(bucket), natsperm.SurvivorReply(bucket))
	msg := survivorQuestion(bucket, domains, log)
	msg.Header.Set(writerHeader, "true")

	asking, stop := context.WithCancel(ctx)
	defer stop()
	began := time.Now()
	_, _ = peerask.Request(asking, js.Conn(), msg, commandPatience, func(m *nats.Msg) bool {
		time.AfterFunc(writerWindow+time.Since(began), stop) // a distant node takes about as long again
		s.KeepsEvicted = s.KeepsEvicted || string(m.Data) == keepsEvicted
		s.IsLost = string(m.Data) == holdsLost
		return s.IsLost
	})
	s.IsLost = s.IsLost && !isRecovered(ctx, js, bucket, log)
	return s
}

// writerWindow is how long AskStanding waits for a survivor after another node's reply.
const writerWindow = 50 * time.Millisecond

// CheckNoSurvivor returns a *HeldError if a running node holds the rows of an earlier bucket of this name, and no
// recovery has finished. log is the creation time of the bucket, or 0 if it is missing. A user who may not ask gets
// nil.
func CheckNoSurvivor(ctx context.Context, js jetstream.JetStream, bucket string, domains Domains, log int64) error {
	reply, ok := askSurvivors(ctx, js.Conn(), bucket, domains, log)
	if !ok || reply != holdsLost || isRecovered(ctx, js, bucket, log) {
		return ctx.Err()
	}
	return &HeldError{Bucket: bucket, Exists: log != 0, flags: jsapi.FlagText(jsapi.Prefix(js))}
}

// isRecovered reports whether the fleet may follow the log. A survivor is then a straggler, who must not stop new
// nodes.
func isRecovered(ctx context.Context, js jetstream.JetStream, bucket string, log int64) bool {
	if log == 0 {
		return false
	}
	permit, found, _ := readPermit(ctx, js, bucket) // one that can't be read permits nothing
	if !found || permit.Log != log {
		return false
	}
	progress, err := ReadProgress(ctx, js, bucket)
	return err == nil && progress.To != log
}

// HeldError means that a running node holds the rows of a bucket that was lost.
type HeldError struct {
	Bucket string
	// Exists is true if the bucket was created again.
	Exists bool
	flags  string
}

func (e *HeldError) Error() string {
	if e.Exists {
		return fmt.Sprintf("bucket %q was re-created, and a running node holds the rows of the earlier one", e.Bucket)
	}
	const text = "bucket %q is missing, and a running node holds its rows, so this node does not create an empty one"
	return fmt.Sprintf(text, e.Bucket)
}

// Hint returns advice for the operator.
func (e *HeldError) Hint() string {
	const otherwise = "; to start without them, stop those nodes first"
	recovery := "`fold recover \"$STORE\"" + e.flags + "` with the directory of such a node"
	if e.Exists {
		return "to keep the rows, run " + recovery + "; if the nodes are in memory, write the rows again with " +
			"fold apply, or from a node with Config.Repair.AdoptNewLog" + otherwise
	}
	return "to keep the rows, run `fold bucket create " + e.Bucket + e.flags + "` with its earlier settings, " +
		"and then " + recovery + otherwise
}
