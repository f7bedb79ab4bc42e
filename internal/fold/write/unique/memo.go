package unique

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/runtime/kv"
)

// maxRemembered limits each map of a Memo. It starts again when it is full.
const maxRemembered = 100_000

// Memo is what the writers of one process know about the claims in one bucket. It is safe for concurrent use.
type Memo struct {
	log    bucket.ClaimLog
	bucket string
	terms  bucket.ClaimTerms
	epochs Epochs

	reading turn
	clock   atomic.Pointer[clock]
	tables  sync.Map // of *Table

	mu        sync.Mutex
	chains    map[Chain]position
	rows      map[string]bool // by claim
	shares    map[Want]*share
	reservers map[string]*reserver // by key
	due       []receipt
	pause     *time.Timer // ends with a call of StoreReceipts
}

// MemoOf returns that of a bucket, or nil if the bucket can't have claims. It sends no request.
func MemoOf(log bucket.ClaimLog, name string) *Memo {
	terms := log.ClaimTerms()
	if terms.Window <= 0 {
		return nil
	}
	for {
		stored := log.Memo().Load()
		if m, ok := stored.(*Memo); ok && m.terms == terms {
			return m
		}
		m := &Memo{log: log, bucket: name, terms: terms, reading: newTurn()}
		m.epochs = Epochs{Created: terms.Created, Window: terms.Window}
		if log.Memo().CompareAndSwap(stored, m) {
			return m
		}
	}
}

// Epochs returns those of the bucket.
func (m *Memo) Epochs() Epochs { return m.epochs }

// turn is a lock that a context can give up on.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t turn) release() { <-t }

// clock is a confirmed state of the log, which has arrived at a local time.
type clock struct {
	head kv.LogInfo
	at   time.Time
	// leader is the stream leader of that time. A later one may have restarted, and forgotten the claims since.
	leader string
}

// now returns the server's time.
func (c *clock) now() time.Time {
	passed := max(time.Since(c.at), time.Since(c.at.Round(0))) // the monotonic clock stops in a suspension
	return c.head.ServerTime.Add(passed)
}

// recentClock returns a clock whose head has all messages of the epochs that are over. It reads one in each epoch.
func (m *Memo) recentClock(ctx context.Context, match *uint64) (*clock, error) {
	isRecent := func(c *clock) bool {
		return c != nil && c.leader == m.log.Leader() && m.epochs.Oldest(c.head.ServerTime) == m.epochs.Oldest(c.now())
	}
	earlier := m.clock.Load()
	if isRecent(earlier) {
		return earlier, nil
	}
	if err := m.reading.take(ctx); err != nil {
		return nil, err
	}
	defer m.reading.release()
	if c := m.clock.Load(); c != earlier {
		return c, nil
	}

	head, err := m.readHead(ctx, match)
	if err != nil {
		return nil, err
	}
	c := &clock{head: head, at: time.Now(), leader: m.log.Leader()}
	if match != nil && m.log.MayHaveTwoLeaders() { // that head is good only for this write
		return c, nil
	}
	m.clock.Store(c)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.chains, m.rows = nil, nil
	return c, nil
}

func (m *Memo) readHead(ctx context.Context, match *uint64) (kv.LogInfo, error) {
	head, err := m.log.ConfirmedHead(ctx, match)
	return head, cmp.Or(err, m.checkTerms())
}

// checkTerms makes a write begin again, with another memo, if the bucket was re-created or changed.
func (m *Memo) checkTerms() error {
	if terms := m.log.ClaimTerms(); terms != m.terms && terms.Window > 0 {
		return bucket.ErrClaimed
	}
	return nil
}

// NoteRow records that a claim is on a row's message. Once that is overwritten, the bucket can't tell.
func (m *Memo) NoteRow(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rows == nil || len(m.rows) >= maxRemembered {
		m.rows = map[string]bool{}
	}
	m.rows[id] = true
}

func (m *Memo) isRow(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rows[id]
}

// position has the revisions of a chain's first and last messages, or zeros.
type position struct {
	first, last uint64
	// lastID is the claim of the last message.
	lastID string
	// own is the last message if it is a reservation of this process. A later one soon overwrites it in the bucket.
	// Its time is that of the acknowledgement, and ownSent is when it was sent.
	own     bucket.Link
	ownSent time.Time
}

func (m *Memo) position(c Chain) position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.chains[c]
}

func (m *Memo) notePosition(c Chain, p position) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if known := m.chains[c]; known.first == p.first && known.last >= p.last && p.own.Note == "" {
		return
	}
	if m.chains == nil || len(m.chains) >= maxRemembered {
		m.chains = map[Chain]position{}
	}
	m.chains[c] = p
}

// share is a reservation for all puts of a row.
type share struct {
	until time.Time
	uses  int
}

// busyUses is how many puts must have used a share for the next one to renew it, without first trying a condition.
const busyUses = 8

// Share returns until when a row may be given a value without a claim or a condition. If that is zero, wasBusy says
// whether it is worth reserving the value again.
func (m *Memo) Share(key, tuple string) (until time.Time, wasBusy bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	want := Want{Key: key, Tuple: tuple}
	s := m.shares[want]
	if s == nil {
		return until, false
	}
	switch left := time.Until(s.until); {
	case left > m.epochs.Lease()/8:
		s.uses++
		return s.until, false
	case left > -m.epochs.Lease():
		return until, s.uses >= busyUses
	}
	delete(m.shares, want)
	return until, false
}

func (m *Memo) noteShare(key, tuple string, until time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	want := Want{Key: key, Tuple: tuple}
	if m.shares == nil || len(m.shares) >= maxRemembered {
		m.shares = map[Want]*share{}
	}
	if s := m.shares[want]; s == nil || s.until.Before(until) {
		m.shares[want] = &share{until: until}
	}
}
