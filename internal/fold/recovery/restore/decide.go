// Package restore works out the writes that make a bucket equal to a store.
package restore

import "github.com/typedfold/fold/runtime/protocol"

// The functions of this file are pure. The model undo/restore-bucket checks them.

// Verdict is what a restore does with one key.
type Verdict uint8

const (
	// Same means that the bucket has what the store has.
	Same Verdict = iota
	// Add, Change and Delete are the writes.
	Add
	Change
	Delete
	// Later means that the bucket's message is newer than what the store has.
	Later
	// Unsure means that the bucket has a value, and that the store has neither one nor proof of a delete.
	Unsure
	// Owned means that the row belongs to a session, which writes it by itself.
	Owned
	// Outside means that the key is not one that the restore may write or delete.
	Outside
)

// Key is what a store and a bucket have for one key.
type Key struct {
	// Wanted is true if the store has a value to write, and Present if the bucket has a value.
	Wanted, Present bool
	// Equal is true if the bucket's value needs no write.
	Equal bool
	// Later is the result of IsLater for the bucket's message.
	Later bool
	// InTable is true if the key matches one of the store's tables.
	InTable bool
	// Doubt is true if the store may lack the value for another reason than a delete or an expiry.
	Doubt bool
	// StoreOwned and BucketOwned are true if that side's value belongs to a session. Such a value is not Wanted.
	StoreOwned, BucketOwned bool
}

// Decide returns the verdict for a key. With overwrite, it is never Later or Unsure.
func Decide(k Key, overwrite bool) Verdict {
	switch {
	case k.Equal:
		return Same
	case k.BucketOwned && (k.Later || k.StoreOwned), k.StoreOwned && !k.Present:
		return Owned
	case !k.Wanted && !k.Present:
		return Same
	case !k.Wanted && !k.InTable:
		return Outside
	case k.Later && !overwrite:
		return Later
	case k.Wanted && k.Present:
		return Change
	case k.Wanted:
		return Add
	case k.Doubt && !overwrite:
		return Unsure
	}
	return Delete
}

// IsLater reports whether a bucket's message may be one that the store has never had. known is the store's row, or its head if it
// has no row. newLog is the creation time of the bucket's log, or 0 if that is the store's log.
//
// A backup keeps revisions and times. Writes after its restore use revisions again, so only their times show that they are new.
// The creation time comes from the new server, so that comparison holds even if its clock is behind the old one.
func IsLater(message, known protocol.Moment, newLog int64) bool {
	return message.Revision > known.Revision || message.UnixNano > known.UnixNano || newLog != 0 && message.UnixNano >= newLog
}
