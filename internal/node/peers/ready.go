package peers

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/repair"
)

// This file has the two questions that only ready nodes answer: which keys a fresh node follows, and which tables a
// member of the fleet has. They travel on the subjects of the survivors' replies, which a reader may use both ways.

func freshGroup(log int64) string { return fmt.Sprint("fresh_", log) }

// tablesGroup also names the API prefix. Those subjects cross accounts in one direction only, so a node that imports
// the bucket would otherwise wait for answers that can't reach it.
func tablesGroup(log int64, apiPrefix string) string {
	return fmt.Sprint("tables_", log, "_", digestOf(apiPrefix))
}

func (n *node) tablesGroup() string { return tablesGroup(n.f.LogCreated(), jsapi.Prefix(n.JS)) }

func digestOf(values ...any) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, values...)))
}

// askReadyNodes returns a question for one node of each kind in a group.
func askReadyNodes(nc *nats.Conn, bucket, group string, q any) peerask.Question {
	prefix := natsperm.SurvivorReply(bucket)
	natsperm.Expect(nc, natsperm.SurvivorAsk(bucket), prefix)
	text, _ := json.Marshal(q) // none of its types can fail
	return peerask.Question{
		Conn: nc, Subject: prefix + group, ReplyTo: prefix, Text: text, Patience: replyTimeout, Window: offerWindow,
	}
}

// freshAnswer has prefixes of the keys that a fresh node follows, if it is ready and has lasting rows.
type freshAnswer struct {
	Keys []string `json:"keys,omitempty"`
}

// askFreshNodes passes each answer to take, until that returns true. After a failure, no survivor counts as stale.
func askFreshNodes(ctx context.Context, nc *nats.Conn, bucket string, log int64, take func(keys []string) bool) {
	_, _ = askReadyNodes(nc, bucket, freshGroup(log), struct{}{}).Ask(ctx, func(text []byte) bool {
		var a freshAnswer
		return json.Unmarshal(text, &a) == nil && take(a.Keys)
	})
}

// isFresh reports whether a store has only ever followed a log, given its LastObeyed. Its first load has then found no
// survivor, so the operator has started afresh. A store that has switched to the log shows nothing of the kind.
func isFresh(used repair.Permit, log int64) bool { return used.ToLog == log && used.FromLog == 0 }

// answerAsReadyNode adds the task that keeps the node in the groups for both questions.
func (n *node) answerAsReadyNode() {
	var mu sync.RWMutex // held for reading during each answer, since the store is closed after the task
	var isClosed bool
	nc, prefix := n.JS.Conn(), natsperm.SurvivorReply(n.Bucket)
	group := &membership{nc: nc, handle: func(m *nats.Msg) {
		mu.RLock()
		defer mu.RUnlock()
		// The sender chooses the reply's subject, which could be one that only this node may write to.
		if !isClosed && strings.HasPrefix(m.Reply, prefix) {
			text, _ := json.Marshal(n.readyAnswer(strings.TrimPrefix(m.Subject, prefix), m.Data)) // it can't fail
			peerask.SendAnswer(nc, m.Reply, text)
		}
	}}
	kind := digestOf(n.keys(), n.tableDigests())

	check := func(context.Context) (next task.Next, _ error) {
		var subjects []string
		log, isReady := n.f.LogCreated(), n.isReady()
		// A node that takes any new bucket has not waited for survivors.
		if isReady && n.Asks && n.f.KeepsRowsOfLostBucket() && isFresh(n.lastObeyed(), log) {
			subjects = append(subjects, prefix+freshGroup(log))
		}
		if isReady && n.Joins {
			subjects = append(subjects, prefix+n.tablesGroup())
		}
		if !slices.Equal(subjects, group.subjects) {
			group.queue = kind
			group.join(subjects...)
		}
		if !isReady { // not every condition ends with a signal
			next = task.After(base.LookEvery)
		}
		return next, nil
	}
	n.tasks.Add(task.Task{
		Name: "answer as ready node", Do: check, Wake: []*task.Signal{&n.tasks.Changed},
		Finish: func() {
			group.join()
			mu.Lock()
			defer mu.Unlock()
			isClosed = true
		},
	})
}

// readyAnswer returns the answer to the question for a group. It is empty if the node has nothing to say.
func (n *node) readyAnswer(group string, question []byte) any {
	var q tablesQuestion
	switch {
	case group == freshGroup(n.f.LogCreated()) && n.f.MayHaveLastingRows() && n.isReady():
		return freshAnswer{Keys: n.keys()}
	case group == n.tablesGroup() && json.Unmarshal(question, &q) == nil && n.isReady():
		return n.answerTables(q)
	}
	return struct{}{}
}

func (n *node) isReady() bool {
	s := n.f.Status()
	return (s.Hydrated || s.Resumed) && !s.LogChanged() && n.fold.Barred(condition.Ready) == nil
}

// lastObeyed is LastObeyed for the node's store. It is the zero value for one in memory.
func (n *node) lastObeyed() repair.Permit {
	if capability.Of(n.f.Store()).InMemory {
		return repair.Permit{}
	}
	return permit.LastObeyed(n.Dir)
}

// keys returns prefixes of the keys that the node's kept tables have in its scope. Of a long list it returns a part.
func (n *node) keys() []string {
	var tables []string
	for _, t := range n.f.KeptTables() {
		tables = append(tables, t.Prefix)
	}
	if chunks := chunksOf(kept.Overlap(tables, kept.PrefixesOf(n.f.Scope()))); len(chunks) > 0 {
		return chunks[0]
	}
	return nil
}

// name returns what an operator needs to find the node.
func (n *node) name() string {
	host, _ := os.Hostname() // the name may be enough
	process := fmt.Sprintf("process %d on %s", os.Getpid(), host)
	if n.Name == "" {
		return process
	}
	return n.Name + ", " + process
}

// nameOfPeer returns the name that a peer has given, as it is safe to print.
func nameOfPeer(name string) string {
	return strings.Trim(fmt.Sprintf("%.300q", cmp.Or(name, "its release tells no name")), `"`)
}
