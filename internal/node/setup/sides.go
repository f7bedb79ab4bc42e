package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/sys/failure"
)

// sideFindings returns the findings for the wrong settings of a side bucket.
func (b *Bucket) sideFindings(k sidebucket.Kind, s Stream, wrong []sidebucket.Finding) (all []Finding) {
	storage := slices.IndexFunc(wrong, func(w sidebucket.Finding) bool { return w.MoveBytes > 0 })
	var once sync.Once
	var notMoved error
	for i, w := range wrong {
		f := Finding{Level: Problem, Subject: s.Name, Topic: w.Setting, Text: w.Text, Hint: "run: " + b.fixCommand(), done: saying("%s", w.Done)}
		if w.Minor {
			f.Level = Note
		}
		if w.Setting == "max_bytes" {
			f.done = func(now Stream) string {
				return fmt.Sprintf("set the size limit of stream %s to %s", s.Name, size(now.MaxBytes))
			}
		}
		if w.Setting == "num_replicas" {
			f.done = func(now Stream) string {
				if now.Replicas == s.Replicas { // the same call has given the data bucket that number
					return ""
				}
				return w.Done
			}
		}
		f.mend = func(ctx context.Context) error {
			if storage >= 0 { // a move mends all settings; if it fails, an update still mends the others
				once.Do(func() { notMoved = b.move(ctx, k, s, wrong[storage].MoveBytes) })
				if notMoved == nil || i == storage {
					return b.advised(notMoved)
				}
			}
			return b.advised(b.sides().Update(ctx, k))
		}
		all = append(all, f)
	}
	return all
}

// move gives a side bucket the data bucket's storage. That begins with a delete, so it checks the account's room first.
func (b *Bucket) move(ctx context.Context, k sidebucket.Kind, s Stream, bytes int64) error {
	data, err := b.info(ctx)
	if err != nil {
		return err
	}
	if data == nil {
		return sidebucket.ErrNoData
	}
	room, err := b.room(ctx, &data.Config, nil)
	if err == nil {
		err = room.admitMove(s, bytes)
	}
	if err != nil {
		return fmt.Errorf("it was not moved: %w", err)
	}
	return b.sides().Fix(ctx, k)
}

// rosterFindings reports a move of the roster that has not finished. roster is nil if it is absent.
func (b *Bucket) rosterFindings(ctx context.Context, roster *jetstream.StreamInfo, accept bool) []Finding {
	name := sidebucket.Roster.Stream(b.name)
	var created time.Time
	if roster != nil {
		created = roster.Created
	}
	err := b.sides().CheckComplete(ctx, created)
	switch {
	case err == nil:
		return nil
	case !errors.Is(err, sidebucket.ErrIncomplete):
		return []Finding{b.unchecked(name, "complete", err)}
	}
	f := Finding{Level: Problem, Subject: name, Topic: "complete", Text: err.Error(), Hint: failure.Hint(err)}
	if accept {
		f.done = saying("accepted stream %s as the complete roster", name)
		f.mend = func(ctx context.Context) error {
			if err := b.createSide(ctx, sidebucket.Roster); err != nil {
				return err
			}
			return b.advised(b.sides().AcceptRoster(ctx))
		}
	}
	return []Finding{f}
}
