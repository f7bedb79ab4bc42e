package peers

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// catchUpWait is how long a node tries to apply what the asker needs before it answers.
const catchUpWait = replyTimeout / 2

// supplier answers the questions of rows.go from a store. Each of its subscriptions passes it one at a time, so the
// pages for any number of nodes take one core at most. It is safe for concurrent use.
type supplier struct {
	nc     *nats.Conn
	bucket string
	name   string
	rows   store.Store
	scope  kv.Scope
	// kept has the key patterns whose evicted rows the store keeps, and dropped returns those that it drops.
	kept    []string
	dropped func() []string
	// sawTTL returns kept.Offer.SawTTL.
	sawTTL func() bool
	// keeps is kept.Supplier.Keeps.
	keeps func(key string) bool
	// settle waits until the store has settled a revision. It returns the one that it has, and
	// kept.Supplier.UnmarkedTo.
	settle func(ctx context.Context, revision uint64) (settled, unmarkedTo uint64, _ error)
	// mayGetRows is Follower.MayGetKeptRows, or nil for a stopped store.
	mayGetRows func() bool
	// announced is called for offerQuestion.Announces.
	announced func()

	// sent counts the pages.
	sent atomic.Uint64
	// lastReply has the reply subject of the last kept.Question.
	lastReply atomic.Value

	// running is held for reading during each answer, since the store is closed after stop.
	running sync.RWMutex
	ctx     context.Context
	cancel  context.CancelFunc

	mu sync.Mutex
	// The groups are those for offers, for the other scopes' questions about them, for pages and for a kept.Question.
	offers, others, pages, questions membership
	joined                           groups
}

// groups decides which questions a supplier gets. With the zero value it gets none.
type groups struct {
	log int64
	// kind is the same for the nodes that are as good as each other.
	kind string
	// answersCommands is true if it gets each kept.Question, and isComplete if it is among the first to be asked.
	answersCommands, isComplete bool
}

func (s *supplier) start() {
	s.name = rand.Text()
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for m, answer := range map[*membership]func(*nats.Msg) []byte{
		&s.offers: s.offer, &s.others: s.decline, &s.pages: s.page, &s.questions: s.answer,
	} {
		*m = membership{nc: s.nc, handle: func(m *nats.Msg) { s.handle(m, answer) }}
	}
}

// stop ends the answers, and waits for them.
func (s *supplier) stop() {
	s.cancel()
	s.join(groups{})
	s.running.Lock()
	defer s.running.Unlock()
}

// groupsOf returns the groups for the store as it is now.
func (s *supplier) groupsOf(log int64) (groups, error) {
	o, err := s.readOffer()
	rejected, _, _ := rowcodec.LoadCounter(s.rows, rowcodec.MetaRejected) // the fold reports a store that fails
	class := kept.RejectionClass(rejected)
	kind := sha256.Sum256(fmt.Append(nil,
		o.Prefixes, o.Kept, o.Dropped, o.Doubt(), o.Missed.Accepted, o.SawEviction, o.SawTTL, class))
	isComplete := o.Missed.UpTo(o.Prefixes) == 0 && !o.Unconfirmed
	return groups{log: log, kind: fmt.Sprintf("%.8x", kind), isComplete: isComplete}, err
}

// join moves the supplier to some groups.
func (s *supplier) join(g groups) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		g = groups{}
	}
	if g == s.joined {
		return
	}
	// A pass outlasts a moment outside the groups.
	isOfOtherLog := g.log != 0 && !slices.Contains(s.pages.subjects, s.subject(s.bucket, g.log, pagesGroup+s.name))
	if isOfOtherLog || s.ctx.Err() != nil {
		s.pages.join()
	}
	s.joined = g

	var offers, others, questions []string
	series := SeriesKey(s.bucket, s.scope)
	if g.log != 0 {
		offers = []string{s.subject(s.bucket, g.log, offersGroup)}
	}
	if g.answersCommands {
		questions = []string{s.subject(series, g.log, kept.RowsOfAny)}
	}
	if g.answersCommands && g.isComplete {
		questions = append(questions, s.subject(series, g.log, kept.RowsOfComplete))
	}
	if g.answersCommands && !s.scope.IsAll() {
		others, questions = offers, append(questions, s.subject(s.bucket, g.log, kept.RowsOfScopes))
	}
	s.questions.queue = series
	if dropped := s.dropped(); len(dropped) > 0 {
		s.questions.queue += fmt.Sprintf("-%.6x", sha256.Sum256([]byte(strings.Join(dropped, " "))))
	}
	s.offers.queue = g.kind
	s.offers.join(offers...)
	s.others.join(others...)
	s.questions.join(questions...)
}

func (s *supplier) subject(series string, log int64, group string) string {
	return peerask.Subject(s.bucket, series, log, group)
}

// isDenied reports whether the user may not join the groups.
func (s *supplier) isDenied() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.offers.isDenied()
}

// renew is membership.renew for all groups. It reports whether the user may not join them.
func (s *supplier) renew(insists bool) (isDenied bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isDenied = s.offers.isDenied()
	for _, m := range []*membership{&s.offers, &s.others, &s.pages, &s.questions} {
		m.insists = insists
		m.renew()
	}
	return isDenied
}

// handle sends the result of answer, unless that is nil.
func (s *supplier) handle(m *nats.Msg, answer func(*nats.Msg) []byte) {
	s.running.RLock()
	defer s.running.RUnlock()
	// The sender chooses the reply's subject, which could be one that only this node may write to.
	if s.ctx.Err() == nil && strings.HasPrefix(m.Reply, natsperm.ExportReply(s.bucket)) {
		peerask.SendAnswer(s.nc, m.Reply, answer(m))
	}
}

// read calls use with the store's rows, once those have settled a revision.
func (s *supplier) read(
	revision uint64, use func(from kept.Supplier, snap store.Snapshot, settled uint64) error,
) error {
	within, cancel := context.WithTimeout(s.ctx, catchUpWait)
	defer cancel()
	settled, unmarkedTo, err := s.settle(within, revision)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the node that was asked has not applied revision %d after %v", revision, catchUpWait)
	} else if err != nil {
		return fmt.Errorf("the node that was asked can't send rows: %w", err)
	}

	snap, err := s.rows.Snapshot()
	if err != nil {
		return err
	}
	facts, err := layout.ReadFacts(snap, snap.Cursor())
	if err == nil {
		from := kept.Supplier{Rows: snap, Scope: s.scope, Keeps: s.keeps, UnmarkedTo: max(unmarkedTo, facts.UnmarkedTo)}
		err = use(from, snap, settled)
	}
	return errors.Join(err, snap.Close())
}

func (s *supplier) readOffer() (o kept.Offer, err error) {
	snap, err := s.rows.Snapshot()
	if err != nil {
		return o, err
	}
	o, err = kept.ReadOffer(snap)
	o.Prefixes, o.Kept, o.Dropped = kept.PrefixesOf(s.scope), shapesOf(s.kept), shapesOf(s.dropped())
	o.SawTTL = s.sawTTL()
	return o, errors.Join(err, snap.Close())
}

func shapesOf(patterns []string) (shapes []string) {
	for _, pattern := range patterns {
		shapes = append(shapes, kept.Shape(pattern))
	}
	slices.Sort(shapes)
	return shapes
}

func (s *supplier) offer(m *nats.Msg) []byte {
	var q offerQuestion
	if json.Unmarshal(m.Data, &q) != nil || len(kept.Overlap(q.Prefixes, kept.PrefixesOf(s.scope))) == 0 {
		return nil
	}
	if q.Announces {
		s.announced()
	}

	s.mu.Lock()
	if log := s.joined.log; log != 0 && len(s.pages.subjects) == 0 { // most nodes never send a page
		s.pages.join(s.subject(s.bucket, log, pagesGroup+s.name))
	}
	s.mu.Unlock()

	var o kept.Offer
	err := s.read(q.AsOf, func(kept.Supplier, store.Snapshot, uint64) (err error) {
		o, err = s.readOffer()
		return err
	})
	if err != nil {
		o = kept.Offer{Error: err.Error()}
	}
	o.Peer = s.name
	text, _ := json.Marshal(o) // none of its types can fail
	return text
}

// decline is the answer of one of all the nodes with a scope. The others are silent if their scope is elsewhere, and
// the asker would take that for a peer that hangs.
func (*supplier) decline(*nats.Msg) []byte { return []byte("{}") }

func (s *supplier) page(m *nats.Msg) (page []byte) {
	var q kept.PageQuestion
	err := json.Unmarshal(m.Data, &q)
	if err == nil {
		err = s.read(q.AsOf, func(from kept.Supplier, snap store.Snapshot, settled uint64) (err error) {
			head := kept.Page{Settled: settled, Cursor: snap.Cursor().Revision()}
			if q.Deletes {
				page, err = kept.PageOfDeletes(s.ctx, snap, &q, head)
			} else {
				page, err = from.Page(s.ctx, &q, head)
			}
			return err
		})
	}
	if err != nil {
		return (&kept.Page{Error: err.Error()}).Bytes()
	}
	s.sent.Add(1)
	return page
}

// answer first applies all that the asker takes for evicted. internal/kv/bucket/kept.go shows why.
func (s *supplier) answer(m *nats.Msg) []byte {
	var q kept.Question
	if json.Unmarshal(m.Data, &q) != nil || !q.IsFor(s.scope) {
		return nil
	}
	if isCopy := s.lastReply.Swap(m.Reply) == m.Reply; isCopy { // the asker repeats a question while it waits
		return nil
	}
	asked := shapesOf(strings.Fields(m.Header.Get(kept.KeepsHeader)))
	if slices.ContainsFunc(shapesOf(s.dropped()), func(shape string) bool { return slices.Contains(asked, shape) }) {
		declined, _ := json.Marshal(kept.Answer{Error: "the node drops the table's rows", Offers: true})
		time.AfterFunc(declineAfter, func() { peerask.SendAnswer(s.nc, m.Reply, declined) })
		return nil
	}

	asOf := q.UpTo
	if s.surelyLacks(q.Keys) {
		asOf = min(asOf, max(q.First, 1)-1) // the node's own reading of the log may be seconds old
	}
	var answer kept.Answer
	err := s.read(asOf, func(from kept.Supplier, snap store.Snapshot, _ uint64) error {
		missed, err := kept.RecordOf(snap)
		if err == nil {
			answer, err = from.Answer(s.ctx, &q)
		}
		answer.Incomplete = missed.AsOf != 0 && !missed.IsAccepted(kept.PrefixesOf(s.scope))
		return err
	})
	if err != nil {
		answer = kept.Answer{Error: err.Error()}
	}
	answer.Offers = true
	text, _ := json.Marshal(answer) // none of its types can fail
	return text
}

// surelyLacks reports whether the store has none of some keys, and can't get one that the bucket has evicted already.
// Then a slow hook need not hold up the asker, which may be that very hook.
func (s *supplier) surelyLacks(keys []string) bool {
	if len(keys) == 0 || s.mayGetRows == nil || s.mayGetRows() {
		return false
	}
	return !slices.ContainsFunc(keys, func(key string) bool {
		_, exists, err := store.RowHeader(s.rows, key)
		return exists || err != nil
	})
}
