package unique

import (
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
)

// This file decides what the last message of a chain means for the next writer.
//
// A message has one ID, so a row with several new values reserves the others with markers. The note of such a marker is
// the claim on the row's message. A rival can therefore find out whether that row is stored, or keep it from being.
//
// A put that keeps a value expects its row's revision, and on a busy row it would hardly ever succeed. So it stores a
// share: a reservation for all puts of that row. Nobody can cancel that, and other rows wait until it has ended.

const sharedBy = "row "

// ShareNote returns the note of a share.
func ShareNote(key string) string { return sharedBy + digest([]byte(key)) }

// Verdict is what a writer does about the last message of a chain.
type Verdict uint8

const (
	// Append means that no row can follow the message, apart from one that the writer's own reservation will cover.
	Append Verdict = iota
	// Reuse means that it is the reservation which the writer needs.
	Reuse
	// Wait means that another's row may still follow.
	Wait
	// SettleRow means the same, but the writer can find out with the claim in the note.
	SettleRow
)

// Judge returns the verdict on a message. own is the note that the writer's reservation would have, or is empty if the
// claim would be on its row. now is the server's time.
func (e Epochs) Judge(last bucket.Link, own string, now time.Time) Verdict {
	age := now.Sub(last.Time)
	switch {
	case last.Note == "" && !last.IsGone:
		return Append
	case last.Note == own && !last.IsGone:
		if age < e.Lease()*3/4 {
			return Reuse
		}
		return Append
	case last.Note != "" && !strings.HasPrefix(last.Note, sharedBy):
		return SettleRow
	case age > e.Lease()+e.Flight():
		return Append
	}
	return Wait
}

// MustShare reports whether a row's claim has to be a share, because the last message is one of that row. If the row's
// own message followed it, a rival would not wait for the puts that still use the share.
func (e Epochs) MustShare(last bucket.Link, key string, now time.Time) bool {
	return last.Note != "" && last.Note == ShareNote(key) && now.Sub(last.Time) <= e.Lease()+e.Flight()
}
