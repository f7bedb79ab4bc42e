package fold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/projection"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/runtime/kv"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
)

// applyFunc is a projection's apply, bound to one Tx.
type applyFunc func(record *kv.Update, value proto.Message) error

// applyLock keeps calls of apply from overlapping.
type applyLock chan struct{}

func (l applyLock) lock(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l applyLock) unlock() { <-l }

// recordApplier decodes records and calls apply with them. It is for one goroutine at a time.
type recordApplier struct {
	applyLock
	stream  string
	codec   *rowcodec.Stream
	value   proto.Message // reused for each record
	tx      Tx
	apply   applyFunc
	logger  *slog.Logger
	unknown map[string]bool // the names that were logged
	release *projection.Release
	unread  projection.Unread // of the records since it was last reset
}

func (b *ProjectionBuilder) newApplier(f *Fold, lock applyLock, cacheBytes int) *recordApplier {
	a := &recordApplier{
		applyLock: lock, stream: f.bucket, codec: b.codec, value: b.codec.Message.New().Interface(), logger: f.sink.log, unknown: map[string]bool{},
		tx: Tx{rows: projection.NewRows(f.store, cacheBytes), tables: f.sink.tables}, release: b.release,
	}
	a.tx.rows.ReadsRejected = f.sink.rejectedForPattern()
	a.apply = b.bind(&a.tx)
	return a
}

// run applies a record for which Rows.Begin was called. If it returns a rejection, the record has no effect and is to be set
// aside. final means that a retry would fail too.
func (a *recordApplier) run(u *kv.Update) (_ *Rejection, final bool, err error) {
	a.tx.refused = nil
	a.tx.secrets = nil
	unknown, err := a.codec.DecodeKnown(u.Value, a.value)
	words := a.unknownWords(u.Value, unknown, err)
	typeChange := a.release.Words.FirstTypeChange(words)
	if a.firstSeen(typeChange) {
		a.logger.Warn("fold: ignoring a field of a record whose type has changed, so rows may be wrong", "record", u.Version.Seq()-1,
			"part", typeChange, "hint", projection.TypeChangeHint)
	}
	if err != nil {
		err = &rejectedRecord{Rejection{Code: ValueDecode, Err: err}}
	} else {
		err = a.apply(u, a.value)
		switch {
		case a.tx.rows.Err() != nil:
			return nil, false, a.tx.rows.Err()
		case err == nil && a.tx.refused != nil:
			return nil, true, a.tx.refused
		case err == nil:
			rej := a.notUnderstood(u, unknown, typeChange)
			a.unread.Add(u.Version.Seq(), words, a.tx.rows.Wrote(), rej != nil)
			return rej, false, nil
		}
	}
	rejected, ok := errors.AsType[*rejectedRecord](err)
	if !ok {
		return nil, false, a.scrub(err)
	}
	rej := &Rejection{Code: rejected.Code, Revision: u.Version.Seq(), Err: a.scrub(rejected.Err)}
	if a.codec.Schema.Halts {
		return nil, true, rej
	}
	a.tx.rows.Rollback()
	a.unread.Add(rej.Revision, words, false, rej.Code == ValueDecode)
	return rej, false, nil
}

// unknownWords returns what the schema lacks of a record. unknown and err are from DecodeKnown.
func (a *recordApplier) unknownWords(body []byte, unknown string, err error) []vocabulary.Unknown {
	binary := a.codec.Schema.Codec == foldv1.Codec_CODEC_PROTO
	if binary && err == nil || unknown != "" {
		return a.release.Words.Unknown(body)
	}
	return nil
}

// maxUnknownNames limits the warnings about names that the schema lacks.
const maxUnknownNames = 16

// firstSeen reports whether a part of a record is yet to be logged, and notes it.
func (a *recordApplier) firstSeen(part string) bool {
	if part == "" || a.unknown[part] || len(a.unknown) >= maxUnknownNames {
		return false
	}
	a.unknown[part] = true
	return true
}

// notUnderstood logs what the schema lacks of a record that was applied. It returns a rejection if that is its kind of event
// and apply has written nothing. So setting the record aside changes no row, and stops no node.
func (a *recordApplier) notUnderstood(u *kv.Update, unknown, typeChange string) *Rejection {
	lacksEvent := false
	if !a.tx.rows.Wrote() {
		unknown, lacksEvent = a.codec.LacksEvent(a.value, unknown)
	}
	if typeChange != "" { // run has logged it
		unknown = typeChange
	} else if a.firstSeen(unknown) {
		a.logger.Warn("fold: ignoring a part of a record that is not in the schema", "record", u.Version.Seq()-1, "part", unknown,
			"hint", "if it was renamed, restore the old name or set it as json_name; if it is new, upgrade this node")
	}
	if !lacksEvent {
		return nil
	}
	return &Rejection{Code: ValueDecode, Revision: u.Version.Seq(), Err: fmt.Errorf("the event is not in the schema: %s", unknown)}
}
