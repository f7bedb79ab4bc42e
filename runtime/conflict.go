package fold

import (
	"context"
	"errors"
	"fmt"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/store"
)

// rejectedConflict is a conflict with a value that the table rejects. Reading the row again would not help, because Row.Rev is
// the revision of the last accepted value.
type rejectedConflict struct {
	conflict error
	stored   *Rejection
}

func (e *rejectedConflict) Error() string {
	return fmt.Sprintf("%v; the stored value is rejected: %v", e.conflict, e.stored)
}

func (e *rejectedConflict) Unwrap() []error { return []error{e.conflict, e.stored} }

func (e *rejectedConflict) Hint() string {
	return fmt.Sprintf("reads don't return a rejected value; to replace it, pass fold.NewRev(key, %d) to Update, or use Put or Plan", e.stored.Revision)
}

// explainConflict adds the rejection of the stored value to a conflict, if there is one.
func (w *writer) explainConflict(ctx context.Context, err error) error {
	var stored *Rejection
	if e, ok := errors.AsType[*ConflictError](err); ok && !e.Current.IsUnknown() {
		stored = w.rejectionAt(ctx, e.Key, e.Current.Seq())
	} else if e, ok := errors.AsType[*ExistsError](err); ok && !errors.Is(err, ErrTaken) {
		stored = w.rejectionAt(ctx, e.Key, e.Current.Seq())
	}
	if stored == nil {
		return err
	}
	return &rejectedConflict{err, stored}
}

// rejectionAt returns the rejection of a key's value at a revision. It returns nil if there is none, or the value can't be read.
func (w *writer) rejectionAt(ctx context.Context, key string, revision uint64) *Rejection {
	if w.reader != nil && w.reader.Load() != nil { // the fold also has the rejections of its hooks
		s := w.reader.Load().store
		if row, _, err := store.RowHeader(s, key); err == nil && row.Version.Seq() == revision {
			return rejectionInStore(s, key, revision)
		}
	}
	c, err := w.validating()
	if err != nil {
		return nil
	}
	entry, err := w.bucket.Entry(ctx, key)
	if err != nil || entry.Version.Seq() != revision {
		return nil
	}
	_, rej := c.parse(&entry.Update, c.newKey())
	return rej
}

func rejectionInStore(s store.Getter, key string, revision uint64) *Rejection {
	why, err := layout.Rejection(s, key)
	if err != nil || why == nil {
		return nil
	}
	if rej, err := parseRejection(why); err == nil && rej.Revision == revision {
		return rej
	}
	return nil
}
