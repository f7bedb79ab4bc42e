package heal

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// This file carries the questions of package kept to the exporters. They travel on the subjects of the requests for an
// artifact. So whoever can read an answer can also download a store, and whoever can answer can also publish one.

const (
	// rowsOfComplete is the group that answers for a scope without a doubt, and rowsOfAny that of all its exporters.
	rowsOfComplete, rowsOfAny = "rows-0", "rows-any"
	// rowsOfScopes is under the series of the whole bucket. One exporter of each narrower scope gets its questions.
	rowsOfScopes = "rows-scoped"
)

const (
	// An answer is sent in parts, since one value may be as large as a message. senderHeader names the node, in case
	// several answer, and the last part has lastHeader.
	senderHeader, lastHeader = "Fold-Sender", "Fold-Last"
	partBytes                = 32 << 10
	// catchUpWait is how long a node tries to apply the evicted updates before it answers.
	catchUpWait = replyTimeout / 2
)

// AskNodes returns a function that asks the nodes which follow a log, and drop none of the tables with these key
// patterns. Its error matches kept.ErrNoAnswer if none answers, or if the user may not ask.
func AskNodes(nc *nats.Conn, log kv.LogInfo, tables []string) kept.Ask {
	var subjects []string
	for _, group := range []string{rowsOfComplete, rowsOfAny, rowsOfScopes} {
		subjects = append(subjects, subjectOf(log.Bucket, log.Bucket, transport.End(log).Log, group))
	}
	return asker{nc: nc, bucket: log.Bucket, subjects: subjects, tables: tables}.ask
}

// askPeers is like AskNodes, but for the peers whose artifacts the node could restore.
func (a *Artifacts) askPeers(log int64) kept.Ask {
	var subjects []string
	for _, group := range []string{rowsOfComplete, rowsOfAny} {
		for _, s := range a.Source.series {
			subjects = append(subjects, a.subject(s, log, group))
		}
	}
	return asker{nc: a.JS.Conn(), bucket: a.Bucket, subjects: subjects, tables: a.Source.keptTables()}.ask
}

// asker tries its subjects in order.
type asker struct {
	nc       *nats.Conn
	bucket   string
	subjects []string
	tables   []string
}

func (a asker) ask(ctx context.Context, q *kept.Question) (kept.Answer, error) {
	question, err := json.Marshal(q)
	if err != nil {
		return kept.Answer{}, err
	}

	failure := kept.ErrNoAnswer
	for _, subject := range a.subjects {
		answer, came, err := a.send(ctx, subject, question)
		switch {
		case ctx.Err() != nil:
			return kept.Answer{}, ctx.Err()
		case err != nil:
			return kept.Answer{}, fmt.Errorf("%w: %w", kept.ErrNoAnswer, err)
		case came && answer.Error == "":
			return answer, nil
		case came:
			failure = fmt.Errorf("%w: %s", kept.ErrNoAnswer, answer.Error)
		}
	}
	return kept.Answer{}, failure
}

func (a asker) send(ctx context.Context, subject string, question []byte) (answer kept.Answer, came bool, err error) {
	msg := &nats.Msg{Subject: subject, Reply: natsperm.ExportReply(a.bucket) + rand.Text(), Data: question}
	msg.Header = nats.Header{}
	setKeeps(msg.Header, a.tables)
	var sender string
	var text []byte
	came, err = request(ctx, a.nc, msg, func(m *nats.Msg) bool {
		from := m.Header.Get(senderHeader)
		if from == "" || (sender != "" && from != sender) {
			return false
		}
		sender, text = from, append(text, m.Data...)
		return m.Header.Get(lastHeader) != ""
	})
	if came {
		err = json.Unmarshal(text, &answer)
	}
	return answer, came, err
}

// rowSubjects returns the subjects on which an exporter with a role gets questions.
func (e *exporter) rowSubjects(own role) []string {
	subjects := e.subjects(own, rowsOfAny)
	if own.doubt == 0 {
		subjects = append(subjects, e.subjects(own, rowsOfComplete)...)
	}
	if own.log != 0 && !e.scope.IsAll() {
		subjects = append(subjects, subjectOf(e.Bucket, e.Bucket, own.log, rowsOfScopes))
	}
	return subjects
}

// answerer answers questions until it is stopped. Each subscription passes it one at a time.
type answerer struct {
	*exporter
	// running is held for reading during each answer, since the store is closed after stop.
	running sync.RWMutex
	ctx     context.Context
	cancel  context.CancelFunc
}

func (e *exporter) newAnswerer() *answerer {
	a := &answerer{exporter: e}
	a.ctx, a.cancel = context.WithCancel(context.Background())
	return a
}

// stop ends the answers, and waits for them.
func (a *answerer) stop() {
	a.cancel()
	a.running.Lock()
	defer a.running.Unlock()
}

func (a *answerer) handle(m *nats.Msg) {
	a.running.RLock()
	defer a.running.RUnlock()
	var q kept.Question
	// The sender chooses the reply's subject, which could be one that only this node may write to.
	mayReply := strings.HasPrefix(m.Reply, natsperm.ExportReply(a.Bucket))
	if a.ctx.Err() != nil || !mayReply || json.Unmarshal(m.Data, &q) != nil || !q.IsFor(a.scope) {
		return
	}

	if a.dropsFor(m) {
		time.AfterFunc(declineAfter, func() { a.send(m.Reply, kept.Answer{Error: "the node drops the table's rows"}) })
		return
	}
	answer, err := a.answer(&q)
	if err != nil {
		answer = kept.Answer{Error: err.Error()}
	}
	a.send(m.Reply, answer)
}

func (a *answerer) send(subject string, answer kept.Answer) {
	text, _ := json.Marshal(answer) // none of its types can fail

	nc := a.JS.Conn()
	parts := slices.Collect(slices.Chunk(text, int(min(partBytes, max(nc.MaxPayload()/2, 1)))))
	for i, part := range parts {
		header := nats.Header{senderHeader: {a.holder}}
		if i == len(parts)-1 {
			header.Set(lastHeader, "true")
		}
		if nc.PublishMsg(&nats.Msg{Subject: subject, Header: header, Data: part}) != nil {
			return // the asker gives up
		}
	}
}

// answer first applies all that the asker takes for evicted. internal/kv/bucket/kept.go shows why.
func (a *answerer) answer(q *kept.Question) (_ kept.Answer, err error) {
	began := time.Now()
	within, cancel := context.WithTimeout(a.ctx, catchUpWait)
	defer cancel()
	defer core.Follower(a.fold).SkipWindows(within)()
	if a.fold.WaitApplied(within, kv.Revision(q.UpTo)) != nil {
		const text = "the node that was asked has not applied revision %d after %v"
		return kept.Answer{}, fmt.Errorf(text, q.UpTo, time.Since(began).Round(time.Millisecond))
	}

	own := a.role() // first, since a repair commits its rows before it ends the doubt
	snap, err := a.local.Snapshot()
	if err != nil {
		return kept.Answer{}, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()

	f := core.Follower(a.fold)
	holder := kept.Holder{Rows: snap, Scope: a.scope, Keeps: f.StoresRow, UnmarkedTo: f.Status().UnmarkedTo}
	answer, err := holder.Answer(a.ctx, q)
	answer.Incomplete = own.log == 0 || own.doubt != 0
	return answer, err
}
