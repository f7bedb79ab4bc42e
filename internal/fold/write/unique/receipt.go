package unique

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/kv/bucket"
)

// This file spares the next taker of a value a wait, if its row is deleted within seconds.
//
// Reservations share a few keys, so the last message of a chain may be overwritten. A rival then can't tell whether a
// row is still to follow, and waits until none can. That matters only if the value is free again by then. So a process
// that frees a value which it has just reserved stores a receipt: a marker whose ID says that the row was stored.
//
// It does so only once it has paused, or when its node closes. So no write waits for a receipt, and a process that
// frees such values all the time stores none.

// receiptPause is how long a process must have freed no such value.
const receiptPause = 200 * time.Millisecond

// ReceiptOf returns the ID of the receipt for a claim. All releases must derive it alike.
func ReceiptOf(claim string) string { return digest([]byte("stored " + claim)) }

// reserver is a stored row that has had reservations.
type reserver struct {
	// until is when rivals stop waiting for it anyway.
	until  time.Time
	claims []valueClaim
}

type valueClaim struct{ tuple, id string }

// maxReservers limits the rows that are remembered.
const maxReservers = 10_000

// noteReservers records the rows of a stored write that had reservations. Other puts may still follow a share.
func (a *Attempt) noteReservers() {
	hasReservations := slices.ContainsFunc(a.takings, func(t *taking) bool { return t.note != "" })
	if !hasReservations || a.HasShares() {
		return
	}

	m := a.memo
	until := time.Now().Add(m.epochs.Lease() + m.epochs.Flight())
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.reservers == nil || len(m.reservers) >= maxReservers {
		m.reservers = map[string]*reserver{}
	}
	for _, t := range a.takings {
		r := m.reservers[t.Key]
		if r == nil || r.until != until {
			r = &reserver{until: until}
			m.reservers[t.Key] = r
		}
		id := t.id()
		if t.isReused {
			id = t.lastID
		}
		r.claims = append(r.claims, valueClaim{tuple: t.Tuple, id: id})
	}
}

// receipt is one that is due. It is of no use after a time.
type receipt struct {
	id    string
	until time.Time
}

// NoteWritten schedules the receipts for a key that was written. has reports whether its row now has a value.
func (m *Memo) NoteWritten(key string, has func(tuple string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.reservers[key]
	if r == nil || time.Now().After(r.until) {
		return
	}
	before := len(m.due)
	r.claims = slices.DeleteFunc(r.claims, func(c valueClaim) bool {
		if has(c.tuple) {
			return false
		}
		m.due = append(m.due, receipt{ReceiptOf(c.id), r.until})
		return true
	})
	if len(m.due) == before {
		return
	}

	m.due = m.due[max(len(m.due)-maxRequests, 0):]
	if m.pause == nil {
		m.pause = time.AfterFunc(receiptPause, func() { m.StoreReceipts(context.Background()) })
	}
	m.pause.Reset(receiptPause)
}

// StoreReceipts stores those that are due. It ignores failures, which only cost a rival some time.
func (m *Memo) StoreReceipts(ctx context.Context) {
	m.mu.Lock()
	due := slices.DeleteFunc(m.due, func(r receipt) bool { return time.Now().After(r.until) })
	m.due = nil
	m.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, reserverGrace)
	defer cancel()
	var writes errgroup.Group
	writes.SetLimit(maxRequests)
	for _, r := range due {
		writes.Go(func() error {
			_, err := m.log.Reserve(ctx, bucket.Reservation{ID: r.id, Stripe: Stripes})
			return err
		})
	}
	_ = writes.Wait()
}

// settleGone returns nil if the last message of a chain is overwritten and has a receipt, and otherwise errBlocked.
func (a *Attempt) settleGone(ctx context.Context, t *taking) error {
	if t.link.IsGone && t.lastID != "" {
		if stored, err := a.memo.log.Probe(ctx, ReceiptOf(t.lastID)); stored != 0 || err != nil {
			return err
		}
	}
	return errBlocked
}
