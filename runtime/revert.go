package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/journal"
	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// ErrNotCovered means that the table has no journal, or that the journal does not have the rows at the requested time.
var ErrNotCovered = journal.ErrNotCovered

// ErrRevertIncomplete means that Revert wrote what it could, and that some selected rows are not restored.
var ErrRevertIncomplete = journal.ErrIncomplete

// Change is one change of a row in the journal.
type Change[K Key, V proto.Message] struct {
	Key K
	// Op is OpAgedOut if retention removed the row.
	Op Op
	// Rejected is true for a put that the table rejected.
	Rejected bool
	// Old and New are the row before and after. Each is nil if there was none, if its key was purged since, or if
	// the table's present schema can't decode it.
	Old, New V
	// Revision and Time are those of the write. For the change of a sweep, an audit or a repair they are the next
	// revision and the node's time.
	Revision Seq
	Time     time.Time
	// Author is the label that the writer has claimed, or "".
	Author string
	// Batch is the revision of the change's batch, or 0 for a single write and for one of a plan.
	Batch Seq
}

// Log yields the changes of the rows in a prefix after a time, oldest first. The zero time selects all that the journal has; for
// an earlier time than that, the error matches ErrNotCovered. Writes that were replaced before the fold received them are missing.
//
//go:noinline
func (t *Table[K, V]) Log(ctx context.Context, p Prefix[K], since time.Time) iter.Seq2[Change[K, V], error] {
	return func(yield func(Change[K, V], error) bool) {
		err := t.v.log(ctx, p.raw, since, func(c *journal.Change, k anyKey, before, after any) bool {
			out := Change[K, V]{Key: *k.(*K), Op: c.Op, Rejected: c.Rejected, Revision: Seq(c.At.Revision), Time: time.Unix(0, c.At.UnixNano)}
			out.Author, out.Batch = c.Author, Seq(c.Batch.Revision())
			out.Old, _ = before.(V)
			out.New, _ = after.(V)
			return yield(out, nil)
		})
		if err != nil {
			yield(Change[K, V]{}, err)
		}
	}
}

// RevertOptions select the changes that Revert undoes.
type RevertOptions struct {
	// To is the time whose rows are restored. If it is zero, they are those at ToRevision, which must then not be 0.
	To         time.Time
	ToRevision Seq
	// Until, if not 0, leaves the rows alone that were written after this revision.
	Until Seq
	// Purged restores only the rows that left the bucket without a marker after that point, as in a purge of the stream. They get
	// the last value that the node had. Rows that were written since are left alone.
	Purged bool
	// DryRun returns what would be done, and writes nothing.
	DryRun bool
	// FencingToken is as in WithFencingToken.
	FencingToken string
	// By, if not empty, undoes only the changes by this author. If the journal has no such author, it selects those
	// that contain the text. A row gets the value that the writer replaced, and is left alone if someone else has
	// written it since. By can't be combined with Purged.
	By string
	// AllowDuplicates restores a row even if another has taken its unique value, or another spelling of its key.
	AllowDuplicates bool
	// Batch, if not 0, undoes the batch with this revision. It can't be combined with To, ToRevision, Until,
	// Purged or By.
	Batch Seq
	// Partial restores each selected row, even if that undoes only a part of a batch.
	Partial bool
}

// Reverted is the result of Revert. Keys are in the order of their text.
type Reverted[K Key] struct {
	// Restored has the rows that got their earlier value, and Deleted those that did not exist then.
	Restored, Deleted []K
	// Later has the rows that were left alone because of a write after Until, or one that the fold had not applied.
	// With By, it also has those that someone else has written since.
	Later []K
	// Lost has the rows that were left alone because their earlier value was purged, has expired or was rejected.
	// That includes a value on which the function of a derived value fails.
	Lost []K
	// Unsure has the rows of Restored and Deleted whose state may be from up to 30 seconds before To, since the node skipped
	// writes at that time. With ToRevision there are none: such a revert is refused.
	// With By, it has the rows where the node may have skipped another writer's change, which is then undone too.
	Unsure []K
	// First and Last are the revisions of the first and the last write, or 0. To undo them, revert to First-1 until Last.
	First, Last Seq
	// Batches has the revisions of the batches that were left, since they could not be undone whole. Held has the
	// rows that were left alone only for that reason.
	Batches []Seq
	Held    []K
}

// Revert gives the rows in a prefix the values that this node read at an earlier time, and returns once the fold has applied
// that. It writes each row to the bucket, with its content type and its deadline, on condition that the row has
// not been written since. The revert as a whole is not atomic; after an error the result lists the writes that
// are known to be done.
//
// A batch is undone atomically, or else it is left and the error matches ErrRevertIncomplete. So it is left if it has
// changed a row outside the prefix, also one of another table. The writes of Plan.Apply don't count as a batch.
//
// If the journal does not have the rows at that time, nothing is written and the error matches ErrNotCovered. That includes
// a point past the bucket's end, and a prefix with neither rows nor changes. If a row is Lost, or is Later although the options
// select it, the others are written and the error matches ErrRevertIncomplete. If another row has taken a unique value
// that would be restored, the error matches ErrDuplicate. Nothing is written then, unless it took the value during
// the revert. A dry run returns the same errors.
//
//go:noinline
func (t *Table[K, V]) Revert(ctx context.Context, p Prefix[K], o RevertOptions) (r Reverted[K], err error) {
	lists := [...]*[]K{
		listRestored: &r.Restored, listDeleted: &r.Deleted, listLater: &r.Later, listLost: &r.Lost,
		listUnsure: &r.Unsure, listHeld: &r.Held,
	}
	add := func(list int, k anyKey) { *lists[list] = append(*lists[list], *k.(*K)) }
	r.First, r.Last, r.Batches, err = t.v.revert(ctx, p.raw, o, add)
	return r, err
}

// The lists of Reverted.
const (
	listRestored = iota
	listDeleted
	listLater
	listLost
	listUnsure
	listHeld
)

// withHistory calls use with the journal of the rows in a prefix, while their snapshot is open. It adds the rows to q.
func (v *view) withHistory(
	ctx context.Context, p rawPrefix, q journal.Query, use func(*journal.History) error,
) (err error) {
	t := v.t
	live, err := t.live()
	if err = errors.Join(p.err, err, v.checkOutsideTransaction(ctx)); err != nil {
		return err
	}
	if t.journal == nil {
		return fmt.Errorf("%w: the node keeps none, or the table has no_journal or an owner", ErrNotCovered)
	}
	snap, ok := v.snap.(store.Snapshot)
	if !ok {
		if snap, err = live.Snapshot(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, snap.Close()) }()
	}
	q.Prefix, q.Pattern = p.text, t.Schema.Key()
	q.Owns = func(key string) bool { return t.owns(key) && t.ValidKey(key) }
	h, err := journal.Read(ctx, t.journal.files, snap, snap.Cursor(), q)
	if err != nil {
		return err
	}
	err = use(h)
	if err != nil && capability.Of(live).InMemory {
		return inMemoryError{err}
	}
	return err
}

// inMemoryError is an error of a journal that is in memory, which no command can read.
type inMemoryError struct{ error }

func (e inMemoryError) Unwrap() error { return e.error }

// Hint returns advice for the programmer.
func (e inMemoryError) Hint() string {
	methods := strings.NewReplacer("`fold log DIR`", "the table's Log", "`fold status DIR`", "Status")
	return methods.Replace(Hint(e.error))
}

func (v *view) log(ctx context.Context, p rawPrefix, since time.Time, yield func(c *journal.Change, k anyKey, before, after any) bool) error {
	var changes []*journal.Change
	err := v.withHistory(ctx, p, journal.Query{Since: journal.PointAt(since)}, func(h *journal.History) error {
		changes = h.Changes
		if since.IsZero() {
			return nil
		}
		return h.Covers(journal.PointAt(since), 0)
	})
	if err != nil {
		return fmt.Errorf("log of table %s: %w", v.t.Name, err)
	}
	k := v.t.newKey()
	for _, c := range changes {
		if err := v.t.parseKey(c.Key, k); err != nil {
			return fmt.Errorf("log of table %s: key %q at revision %d: %w", v.t.Name, c.Key, c.At.Revision, err)
		}
		var rows [2]any
		for i, value := range [...]*journal.Value{&c.Old, &c.New} {
			if !value.Exists {
				continue
			}
			if row, err := v.t.decode(value.Bytes, value.ContentType, k, nil); err == nil { // another release may have accepted it
				rows[i] = row
			}
		}
		if !yield(c, k, rows[0], rows[1]) {
			break
		}
	}
	return nil
}

func (v *view) revert(
	ctx context.Context, p rawPrefix, o RevertOptions, add func(list int, k anyKey),
) (first, last Seq, left []Seq, err error) {
	log := markOf(v.rowLogs().oldest)
	checkLog := func() error { return v.t.feed.fold.Load().checkLog(log) }
	plan, err := v.planRevert(ctx, p, o)
	if err == nil {
		err = checkLog() // the journal can't detect a rewound bucket that has grown again
	}
	if err != nil {
		return 0, 0, nil, fmt.Errorf("revert table %s: %w", v.t.Name, err)
	}
	refused := v.t.leaveOutUnusable(plan)
	r, fence := v.t.journal, newFencing(o.FencingToken)
	pass, parts, err := v.admitRevert(ctx, plan, o)
	if err != nil {
		return 0, 0, nil, fmt.Errorf("revert table %s: %w", v.t.Name, err)
	}
	if !o.DryRun {
		err = plan.Write(ctx, r.bucket, checkedFirst(fence.on(r.bucket), checkLog), parts, func(int) {})
	}
	from, to := plan.Revisions()
	pass.End(to, err)
	k := v.t.newKey()
	for _, s := range plan.Steps {
		_ = v.t.parseKey(s.Key, k) // the history has only valid keys
		switch {
		case s.Held:
			add(listHeld, k)
		case s.Verdict == protocol.RevertLater:
			add(listLater, k)
		case s.Verdict != protocol.RevertWrite:
			add(listLost, k)
		case s.Written == 0 && !o.DryRun:
		case s.Then.Exists:
			add(listRestored, k)
		default:
			add(listDeleted, k)
		}
		if s.Unsure && s.Verdict == protocol.RevertWrite && (s.Written != 0 || o.DryRun) {
			add(listUnsure, k)
		}
	}
	for _, b := range plan.Left() {
		left = append(left, Seq(b.Revision))
	}
	if err == nil && to != 0 {
		err = r.fold.awaitSettled(ctx, to)
	}
	if err == nil {
		err = errors.Join(plan.Err(), refused)
	}
	if err != nil {
		err = fmt.Errorf("revert table %s: %w", v.t.Name, err)
	}
	return Seq(from), Seq(to), left, err
}

// admitRevert passes a revert through the gate as a whole, so that it can swap unique values back.
func (v *view) admitRevert(ctx context.Context, plan *journal.Plan, o RevertOptions) (gate.Pass, *gate.Parts, error) {
	t, w := v.t, v.writer(v.t.journal.bucket)
	ops := plan.Ops(func(string) (*rowcodec.Table, *index.Table) {
		if o.AllowDuplicates {
			return t.Table, nil
		}
		return t.Table, t.indexes
	})
	pass, err := w.gate().Admit(ctx, ops)
	if err = alone(refusedBy(ops, err)); errors.Is(err, ErrDuplicate) {
		err = revertDuplicateError{err}
	}
	return pass, w.parts(ops), err
}

type revertDuplicateError struct{ error }

func (e revertDuplicateError) Unwrap() error { return e.error }

// Hint returns advice for the programmer.
func (revertDuplicateError) Hint() string {
	return "nothing was written; change or revert the other row too, or set RevertOptions.AllowDuplicates"
}

// leaveOutUnusable keeps a revert from writing the values on which a derived value fails. It returns the first one's rejection.
func (t *table) leaveOutUnusable(plan *journal.Plan) (first error) {
	for i, s := range plan.Steps {
		if s.Verdict != protocol.RevertWrite || !s.Then.Exists {
			continue
		}
		if err := t.checkDerived(s.Key, s.Then.Bytes, s.Then.ContentType); err != nil {
			plan.Steps[i].Verdict, first = protocol.RevertRejected, cmp.Or(first, err)
		}
	}
	if first != nil {
		plan.KeepBatchesWhole()
	}
	return first
}

func (v *view) planRevert(ctx context.Context, p rawPrefix, o RevertOptions) (plan *journal.Plan, err error) {
	selectsRange := !o.To.IsZero() || o.ToRevision != 0 || o.Until != 0 || o.Purged || o.By != ""
	if o.Batch != 0 && selectsRange {
		return nil, errors.New("the option Batch can't be combined with To, ToRevision, Until, Purged or By")
	}
	if o.Batch == 0 && o.To.IsZero() == (o.ToRevision == 0) {
		return nil, errors.New("give one of the options To and ToRevision, or Batch")
	}
	if o.Until != 0 && o.Until < o.ToRevision {
		return nil, fmt.Errorf("option Until, %d, is before ToRevision, %d", o.Until, o.ToRevision)
	}
	if o.By != "" && o.Purged {
		return nil, errors.New("give only one of the options By and Purged: a purge of the stream has no author")
	}
	selection := journal.Selection{
		Until: protocol.Point{Revision: o.Until.Seq()}, Purged: o.Purged, By: o.By,
		Batch: o.Batch.Seq(), Partial: o.Partial,
	}
	to := journal.PointAt(o.To)
	to.Revision = o.ToRevision.Seq()
	err = v.withHistory(ctx, p, journal.Query{Since: to, ForRevert: true}, func(h *journal.History) (err error) {
		plan, err = h.Plan(ctx, v.t.journal.bucket, selection)
		return err
	})
	return plan, err
}
