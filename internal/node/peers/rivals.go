package peers

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/sys/task"
)

// This file lets a command, or a writer that lacks a table, look up a running node's indexes, instead of listing a
// table. The question travels on the subjects of rows.go, so whoever may ask can read all rows anyway.
//
// The subject names the table's indexes, so that only a node with the same ones gets the question. A node whose bucket
// is lost listens under the log 0.

// commandPatience is how long a command waits for a node, since a fleet of readers never answers.
const commandPatience = time.Second

type rivalsQuestion struct {
	// AsOf is the revision that the node must have settled first.
	AsOf uint64 `json:"as_of,string"`
	gate.Query
}

func rivalsGroup(identity string) string {
	return fmt.Sprintf("rivals-%.6x", sha256.Sum256([]byte(identity)))
}

// Rivals asks a node that has settled a revision. It returns false if none answers, or the question is too large.
func (p Peers) Rivals(ctx context.Context, asOf uint64, q *gate.Query) (answer gate.Answer, ok bool) {
	asked := p.question(rivalsGroup(q.Indexes.Identity()), rivalsQuestion{AsOf: asOf, Query: *q})
	asked.Patience = commandPatience
	_, err := asked.Ask(ctx, func(text []byte) bool {
		ok = json.Unmarshal(text, &answer) == nil && answer.Error == ""
		return true
	})
	return answer, ok && err == nil
}

// rivalsServer answers those questions.
type rivalsServer struct {
	*node
	group membership

	// mu is held for reading during each answer, since the store is closed after the task.
	mu sync.RWMutex
	// tables has the table of each subject of the group. isLost is true if those are of the log 0.
	tables map[string]gate.IndexedTable
	isLost bool
}

// answerRivals adds the task that keeps the node in the right groups.
func (n *node) answerRivals() {
	if len(gate.Indexed(n.fold)) == 0 {
		return
	}
	s := &rivalsServer{node: n}
	s.group = membership{nc: n.JS.Conn(), handle: s.handle}
	n.tasks.Add(task.Task{
		Name: "answer commands", Do: s.listen, Wake: []*task.Signal{&n.tasks.Changed},
		Finish: func() { s.join(nil, false) },
	})
}

func (s *rivalsServer) listen(context.Context) (task.Next, error) {
	status, log := s.f.Status(), s.f.LogCreated()
	isLost := s.holdsLost(&status)
	if isLost {
		log = 0
	}
	isFit := isLost || (status.Hydrated && s.fold.Barred(condition.TrustRows) == nil)

	tables := map[string]gate.IndexedTable{}
	for _, t := range gate.Indexed(s.fold) {
		// The user of a node that has not joined may lack the role. Only a unique index is worth that denial.
		if listens := s.Joins || s.f.KeepsRows() || t.Taken != nil; !listens || !isFit {
			continue
		}
		tables[peerask.Subject(s.Bucket, s.Bucket, log, rivalsGroup(t.Identity))] = t
		if t.Taken != nil && !isLost {
			tables[peerask.Subject(s.Bucket, s.Bucket, log, unique.TakenGroup(t.Identity))] = t
		}
	}
	s.join(tables, isLost)
	s.group.renew()
	return task.After(base.LookEvery), nil
}

func (s *rivalsServer) join(tables map[string]gate.IndexedTable, isLost bool) {
	subjects := slices.Sorted(maps.Keys(tables))
	if slices.Equal(subjects, s.group.subjects) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables, s.isLost = tables, isLost
	s.group.join(subjects...)
}

func (s *rivalsServer) handle(m *nats.Msg) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	t, ok := s.tables[m.Subject]
	// The sender chooses the reply's subject, which could be one that only this node may write to.
	if !ok || !strings.HasPrefix(m.Reply, natsperm.ExportReply(s.Bucket)) {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), commandPatience*3/4)
	defer cancel()
	if strings.HasSuffix(m.Subject, unique.TakenGroup(t.Identity)) {
		answerTaken(ctx, t, m)
		return
	}

	var q rivalsQuestion
	var answer gate.Answer
	err := json.Unmarshal(m.Data, &q)
	if s.isLost {
		q.AsOf = 0
	}
	if err == nil {
		answer, err = t.Answer(ctx, q.AsOf, &q.Query)
	}
	if err != nil {
		answer = gate.Answer{Error: "the node can't tell"} // the cause may quote a path
	}
	text, _ := json.Marshal(answer) // none of its types can fail
	peerask.SendAnswer(s.JS.Conn(), m.Reply, text)
}

// answerTaken answers a writer that lacks the table. The answer is smaller than the question, so it needs no parts.
func answerTaken(ctx context.Context, t gate.IndexedTable, m *nats.Msg) {
	var q unique.Question
	var answer unique.Answer
	if json.Unmarshal(m.Data, &q) == nil {
		answer, _ = t.Taken(ctx, &q) // it is empty after a failure
	}
	text, _ := json.Marshal(answer) // none of its types can fail
	_ = m.Respond(text)             // the writer does without it
}
