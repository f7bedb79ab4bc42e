package peers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/follow/machine"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/task"
)

// This file keeps a new node from taking a lost bucket for an empty one. A node whose bucket is missing, was
// re-created or has lost writes, and whose rows may be the last copy, is a survivor. The same question finds the nodes
// that keep evicted rows, in case the bucket's limit was removed. Other nodes don't listen.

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

// The replies of a node, besides peerask.KeepsEvicted.
const (
	holdsLost = ""
	// holdsNothing is only for a writer, who would otherwise wait.
	holdsNothing = "none"
)

// writerHeader is set by a command that is about to write.
const writerHeader = "Fold-Writer"

// survivorHeader has a survivor in JSON, in the reply holdsLost.
const survivorHeader = "Fold-Survivor"

// survivor is what such a node says of itself. It is the zero value for a node of 8a9e48cf.
type survivor struct {
	Name string `json:"name"`
	// Log is the creation time of the bucket that it has followed.
	Log int64 `json:"log,string"`
	// Keys has prefixes of the keys that it follows.
	Keys []string `json:"keys"`
	// Written is the server's time of the last message that it has applied. Obeyed is that of its LastObeyed, if that
	// is for Log.
	Written  int64 `json:"written,string"`
	Obeyed   int64 `json:"obeyed,string,omitempty"`
	InMemory bool  `json:"in_memory,omitempty"`
}

func (n *node) asSurvivor() survivor {
	s := survivor{
		Name: n.name(), Log: n.f.LogCreated(), Keys: n.keys(), Written: n.f.LastWritten(),
		InMemory: capability.Of(n.f.Store()).InMemory,
	}
	if used := n.lastObeyed(); used.ToLog == s.Log {
		s.Obeyed = used.ServerTime
	}
	return s
}

// presentBucket is what the asker knows of the bucket that it has found.
type presentBucket struct {
	// log is its creation time, or 0 if it is missing.
	log int64
	// isOwn is true if the asker has just created it.
	isOwn bool
	// recovery is the permit of a finished recovery into it, or nil.
	recovery *permit.Permit
	// freshKeys has the prefixes of the fresh nodes; see isFresh.
	freshKeys []string
}

// isHeldBy reports whether the asker must wait for a survivor.
func (b *presentBucket) isHeldBy(s survivor) bool {
	isSetBack := s.Log == b.log
	if p := b.recovery; p != nil {
		isOfLaterBucket := s.Log > p.Issued
		isSetBackAgain := isSetBack && (s.Written > p.Issued || s.Obeyed >= p.Issued)
		if !isOfLaterBucket && !isSetBackAgain { // it is a straggler, or of another environment
			return false
		}
	}
	isStale := len(kept.Overlap(s.Keys, b.freshKeys)) > 0
	awaitsAsker := s.InMemory && b.isOwn // the asker may be the program that writes the rows again
	return isSetBack || !(isStale || awaitsAsker)
}

// holder returns one of the survivors for which the asker must wait. It makes no request unless there are any.
func (b presentBucket) holder(
	ctx context.Context, js jetstream.JetStream, bucket string, survivors []survivor,
) (_ survivor, isHeld bool) {
	holdsNone := func() bool { return !slices.ContainsFunc(survivors, b.isHeldBy) }
	if b.log != 0 && !holdsNone() {
		b.recovery = finishedRecovery(ctx, js, bucket, b.log)
	}
	if b.log != 0 && !holdsNone() {
		askFreshNodes(ctx, js.Conn(), bucket, b.log, func(keys []string) bool {
			b.freshKeys = append(b.freshKeys, keys...)
			return holdsNone()
		})
	}
	if i := slices.IndexFunc(survivors, b.isHeldBy); i >= 0 {
		return survivors[i], true
	}
	return survivor{}, false
}

// answerAsSurvivor adds a task that listens for as long as the node may have something to reply.
func (n *node) answerAsSurvivor() {
	group := &membership{nc: n.JS.Conn(), handle: func(m *nats.Msg) {
		if !strings.HasPrefix(m.Reply, natsperm.SurvivorReply(n.Bucket)) || !n.Domains().mayBe(string(m.Data)) {
			return
		}
		reply, ok := n.survivorReply(m.Header.Get(peerask.LogHeader))
		if m.Header.Get(writerHeader) != "" {
			reply, ok = n.writerReply(), true
		}
		if ok {
			n.respond(m, reply)
		}
	}}
	check := func(context.Context) (task.Next, error) {
		s := n.f.Status()
		// A survivor in another domain, or a node of another bucket, must not take the question.
		queue := fmt.Sprint("holders.", n.Domains().ofBucket(), ".", n.f.LogCreated())
		switch {
		case n.mayHoldLost(&s): // nor may one that the asker would judge differently
			me := n.asSurvivor()
			queue += "." + digestOf(me.Keys, me.Written, me.InMemory, s.LogChanged())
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

// respond sends a reply. A survivor describes itself in it, unless that makes the message too large.
func (n *node) respond(m *nats.Msg, reply string) {
	if reply == holdsLost {
		text, _ := json.Marshal(n.asSurvivor()) // none of its types can fail
		if m.RespondMsg(&nats.Msg{Header: nats.Header{survivorHeader: {string(text)}}}) == nil {
			return
		}
	}
	_ = m.Respond([]byte(reply))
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
		return peerask.KeepsEvicted
	}
	return holdsNothing
}

// survivorReply returns the reply to a node that has found the bucket with a creation time, or none. It returns false
// if there is nothing to say.
func (n *node) survivorReply(log string) (reply string, ok bool) {
	s := n.f.Status()
	switch {
	case log == fmt.Sprint(n.f.LogCreated()) && !s.LogChanged(): // a bucket that loses writes keeps its creation time
		return peerask.KeepsEvicted, n.hasEvicted.Load()
	case log == "" && capability.Of(n.f.Store()).InMemory: // it waits for a new bucket to be filled
		return "", false
	}
	return holdsLost, n.mayHoldLost(&s)
}

// replyWindow is how long an asker waits for survivors after another node's reply.
const replyWindow = 50 * time.Millisecond

// askSurvivors returns the survivors that reply to peerask.ForHolders, and whether a node keeps evicted rows. On an
// ordinary day no node listens, and the server says so at once. A user who may not ask gets no reply.
func askSurvivors(
	ctx context.Context, nc *nats.Conn, bucket string, question *nats.Msg, patience time.Duration,
) (all []survivor, hasKeeper bool) {
	natsperm.Expect(nc, natsperm.SurvivorAsk(bucket), natsperm.SurvivorReply(bucket))
	asking, stop := context.WithCancel(ctx)
	defer stop()
	began := time.Now()
	_, _ = peerask.Request(asking, nc, question, patience, func(m *nats.Msg) bool {
		time.AfterFunc(replyWindow+time.Since(began), stop) // a distant node takes about as long again
		hasKeeper = hasKeeper || string(m.Data) == peerask.KeepsEvicted
		if string(m.Data) == holdsLost {
			var s survivor
			if json.Unmarshal([]byte(m.Header.Get(survivorHeader)), &s) != nil {
				s = survivor{}
			}
			all = append(all, s)
		}
		return false
	})
	return all, hasKeeper
}

// Standing says which rows the running nodes have and the bucket lacks.
type Standing struct {
	// IsLost is true if the bucket was re-created or restored, and is not yet recovered.
	IsLost bool
	// Survivor then names a node that has the lost writes.
	Survivor string
	// KeepsEvicted is true if a node keeps evicted rows, even if the bucket no longer has a limit.
	KeepsEvicted bool
}

// AskStanding asks for a command that is about to write. log is the creation time of the bucket. A user who may not ask
// gets the zero value.
func AskStanding(ctx context.Context, js jetstream.JetStream, bucket string, log int64) Standing {
	domains := Domains{Named: jsapi.Domain(jsapi.Prefix(js)), OfServer: js.Conn().ConnectedDomain()}
	question := peerask.ForHolders(bucket, domains.ofBucket(), log)
	question.Header.Set(writerHeader, "true")
	survivors, hasKeeper := askSurvivors(ctx, js.Conn(), bucket, question, commandPatience)
	holder, isLost := presentBucket{log: log}.holder(ctx, js, bucket, survivors)
	return Standing{IsLost: isLost, Survivor: holder.String(), KeepsEvicted: hasKeeper}
}

// CheckNoSurvivor returns a *HeldError if a survivor holds up the new nodes of a bucket. log is the creation time of
// the bucket, or 0 if it is missing. A user who may not ask gets nil.
func CheckNoSurvivor(ctx context.Context, js jetstream.JetStream, bucket string, domains Domains, log int64) error {
	question := peerask.ForHolders(bucket, domains.ofBucket(), log)
	survivors, _ := askSurvivors(ctx, js.Conn(), bucket, question, replyTimeout)
	if holder, isHeld := (presentBucket{log: log}).holder(ctx, js, bucket, survivors); isHeld {
		return &HeldError{bucket: bucket, log: log, holder: holder, flags: jsapi.FlagText(jsapi.Prefix(js))}
	}
	return ctx.Err()
}

// finishedRecovery returns the fleet's permit if that is for the log, and no recovery is under way. Otherwise it
// returns nil.
func finishedRecovery(ctx context.Context, js jetstream.JetStream, bucket string, log int64) *permit.Permit {
	issued, found, _ := permit.Read(ctx, js, bucket) // one that can't be read permits nothing
	if !found || issued.Log != log {
		return nil
	}
	if progress, err := permit.ReadProgress(ctx, js, bucket); err != nil || progress.To == log {
		return nil
	}
	return &issued
}

func (s survivor) String() string { return nameOfPeer(s.Name) }

// HeldError means that a running node holds rows that a bucket has lost.
type HeldError struct {
	bucket, flags string
	// log is the creation time of the bucket, or 0 if it is missing.
	log    int64
	holder survivor
}

func (e *HeldError) Error() string { return fmt.Sprintf("bucket %q %s", e.bucket, e.Predicate()) }

// Predicate returns the error's text without its subject, which is the bucket.
func (e *HeldError) Predicate() string {
	text := "was re-created, and a running node holds the rows of the earlier one (%v)"
	switch e.log {
	case 0:
		text = "is missing, and a running node holds its rows (%v), so this node does not create an empty one"
	case e.holder.Log:
		text = "has lost writes, and a running node holds the earlier rows (%v)"
	}
	return fmt.Sprintf(text, e.holder)
}

// Hint returns advice for the operator.
func (e *HeldError) Hint() string {
	const otherwise = "; to start without them, stop those nodes first"
	recovery := "`fold recover \"$STORE\"" + e.flags + "` with the directory of such a node"
	if e.log != 0 {
		return "to keep the rows, run " + recovery + "; if the nodes are in memory, write the rows again with " +
			"fold apply, or from a node with Config.Repair.AdoptNewLog" + otherwise
	}
	return "to keep the rows, run `fold bucket create " + e.bucket + e.flags + "` with its earlier settings, " +
		"and then " + recovery + otherwise
}
