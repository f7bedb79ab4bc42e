package settle

import (
	"slices"
	"sync"

	"github.com/typedfold/fold/runtime/kv"
)

// Receipt is the kind of message that a node received at a revision. The numbers are sent to other processes.
type Receipt uint8

const (
	// NotReceived is a message that was skipped, is out of scope, or is no longer remembered.
	NotReceived Receipt = iota
	// UserWrite is a put, a delete or a purge of a user's key.
	UserWrite
	// Bookkeeping is a message on a reserved key, or the server's marker of an expiry.
	Bookkeeping
)

const (
	// PageRevisions is how many revisions a Page covers. Revision r is on page r / PageRevisions.
	PageRevisions = 4096
	// Pages is how many pages a node remembers.
	Pages = 64

	receiptBits = 2
	perByte     = 8 / receiptBits
	receiptMask = 1<<receiptBits - 1
)

// Page has the receipts of consecutive revisions. An empty page has none.
type Page []byte

// place returns the byte of a page that has a revision's receipt, and its shift.
func place(revision uint64) (index, shift uint64) {
	offset := revision % PageRevisions
	return offset / perByte, offset % perByte * receiptBits
}

// At returns the receipt of a revision that is on the page.
func (p Page) At(revision uint64) Receipt {
	index, shift := place(revision)
	if index >= uint64(len(p)) {
		return NotReceived
	}
	return Receipt(p[index] >> shift & receiptMask)
}

func (p Page) set(revision uint64, r Receipt) {
	index, shift := place(revision)
	p[index] = p[index]&^(receiptMask<<shift) | byte(r)<<shift
}

// Receipts remembers the kinds of the latest messages that a node received, in at most 64 KiB. The zero value is empty.
// It is safe for concurrent use.
type Receipts struct {
	mu    sync.Mutex
	log   int64
	slots [Pages]slot
}

type slot struct {
	number uint64
	page   Page
}

// Resume begins a watch of a log after a revision. It forgets later revisions and other logs, whose numbers may be used again.
func (r *Receipts) Resume(log int64, after uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.slots {
		s := &r.slots[i]
		switch {
		case log != r.log || s.number > after/PageRevisions:
			*s = slot{}
		case s.page != nil && s.number == after/PageRevisions:
			for revision := after + 1; revision%PageRevisions != 0; revision++ {
				s.page.set(revision, NotReceived)
			}
		}
	}
	r.log = log
}

// Add records the updates of a delivery.
func (r *Receipts) Add(updates []kv.Update) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range updates {
		u := &updates[i]
		revision := u.Version.Seq()
		number := revision / PageRevisions
		s := &r.slots[number%Pages]
		if s.page == nil {
			s.page = make(Page, PageRevisions/perByte)
		} else if s.number != number {
			clear(s.page)
		}
		s.number = number
		s.page.set(revision, ReceiptOf(u))
	}
}

// ReceiptOf returns the kind of a message.
func ReceiptOf(u *kv.Update) Receipt {
	if kv.Reserved(u.Key) || u.Op == kv.OpAgedOut {
		return Bookkeeping
	}
	return UserWrite
}

// Page returns a copy of the page with a number.
func (r *Receipts) Page(number uint64) Page {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.slots[number%Pages]; s.number == number {
		return slices.Clone(s.page)
	}
	return nil
}
