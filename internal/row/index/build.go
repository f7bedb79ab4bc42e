package index

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/runtime/store"
)

// A batch of a rebuild is committed when it reaches either limit.
const (
	BatchOps   = 16_384
	BatchBytes = 4 << 20
)

// Progress is the state of a pass over a table's rows.
type Progress struct {
	Table, Index string
	Done, Total  uint64
}

// Add counts n more rows. It corrects Total, which may be an estimate, so that Done reaches it only with the last.
func (p *Progress) Add(n uint64, last bool) {
	p.Done += n
	if last {
		p.Total = p.Done
	} else {
		p.Total = max(p.Total, p.Done+1)
	}
}

// Build makes a store's entries match the tables' indexes, before any update is applied. It can be repeated after a
// crash: an index's mark is removed before its first entry changes and set after the last, so a marked index is complete.
// Each batch has a checkpoint, at which the next build of the same indexes goes on.
type Build struct {
	Store      store.Store
	Tables     []*Table
	Log        *slog.Logger
	OnProgress func(Progress) // may be nil
	MaxOps     int            // per batch; 0 means BatchOps

	ops  []store.Op
	size int
}

// Run removes outdated entries and builds the missing indexes.
func (b *Build) Run(ctx context.Context) error {
	builds, err := b.plan(ctx)
	if err != nil {
		return fmt.Errorf("remove old index entries: %w", err)
	}
	for _, t := range builds {
		if err := b.build(ctx, t); err != nil {
			return fmt.Errorf("build indexes of table %s: %w", t.codec.Name, err)
		}
	}
	if err := b.listGroups(); err != nil {
		return fmt.Errorf("read the list of groups: %w", err)
	}
	if err := b.flush(ctx, false); err != nil {
		return fmt.Errorf("mark indexes as built: %w", err)
	}
	return nil
}

// tableBuild is a table whose list has only the missing indexes.
type tableBuild struct {
	Table
	at layout.Checkpoint
}

func (x *Table) checkpointName() string {
	return layout.BuildCheckpoint(string(x.codec.Schema.Message))
}

// plan returns the tables that lack an index. It removes the entries that belong neither to a built index, nor to one
// whose build can be resumed.
func (b *Build) plan(ctx context.Context) (builds []tableBuild, err error) {
	keep, err := b.marks(ctx)
	if err != nil {
		return nil, err
	}
	for _, x := range b.Tables {
		t := tableBuild{Table: *x}
		t.list = slices.DeleteFunc(slices.Clone(x.list), func(ix index) bool { return keep[string(ix.prefix)] })
		if len(t.list) == 0 {
			continue
		}
		rules, err := store.Meta(b.Store, RulesMark(string(x.codec.Schema.Message)))
		if err != nil {
			return nil, err
		}
		work := string(rules)
		for _, ix := range t.list {
			work += "\n" + ix.space + " " + ix.Definition()
		}
		if t.at, err = layout.ReadCheckpoint(b.Store, x.checkpointName(), work); err != nil {
			return nil, err
		}
		if t.at.Next != nil {
			b.add(t.at.Op(x.checkpointName())) // after the op that removes it
			for _, ix := range t.list {
				keep[string(ix.prefix)] = true
			}
		}
		builds = append(builds, t)
	}
	if err := b.flush(ctx, false); err != nil {
		return nil, err
	}
	return builds, b.sweep(ctx, keep)
}

// listGroups adds the op that brings the store's list of groups up to date, if it is not.
func (b *Build) listGroups() error {
	var stored store.Value
	defer stored.Release()
	if _, err := b.Store.Get([]byte(groups.Key), &stored); err != nil {
		return err
	}
	if list := groupsOf(b.Tables).Record(); !bytes.Equal(list, stored.Bytes) {
		b.add(store.Op{Key: []byte(groups.Key), Value: list, Delete: len(list) == 0})
	}
	return nil
}

// marks returns the prefixes of the indexes that are built. It adds the ops that remove all other marks: those of
// removed or redefined indexes, and those of unregistered tables, whose entries this fold would not maintain.
func (b *Build) marks(ctx context.Context) (map[string]bool, error) {
	want := map[string]*index{} // by mark
	// kept has the records that only have the form of a mark.
	kept := map[string]bool{groups.Key: true, string(store.MetaKey(layout.ErasingMark())): true}
	for _, x := range b.Tables {
		kept[string(store.MetaKey(checkedMark(x.codec.Schema)))] = hasPatterns(x.codec.Schema)
		for i := range x.list {
			want[string(x.mark(&x.list[i]))] = &x.list[i]
		}
	}
	built := map[string]bool{}
	err := store.EachValue(ctx, b.Store, store.MetaKey(store.MetaIndex), func(key, definition []byte) error {
		if ix := want[string(key)]; ix != nil && string(definition) == ix.Definition() {
			built[string(ix.prefix)] = true
		} else if !kept[string(key)] && !bytes.HasPrefix(key, store.MetaKey(store.MetaIndex+rulesPrefix)) {
			b.add(store.Op{Key: bytes.Clone(key), Delete: true})
		}
		return nil
	})
	return built, err
}

// sweep removes every entry that does not belong to a built index.
func (b *Build) sweep(ctx context.Context, built map[string]bool) error {
	keep := make([][]byte, 0, len(built))
	for prefix := range built {
		keep = append(keep, []byte(prefix))
	}
	slices.SortFunc(keep, bytes.Compare)
	from, removed := []byte{byte(store.SpaceIndex)}, 0
	for from != nil {
		next, err := b.sweepBatch(ctx, from, keep)
		if err != nil {
			return err
		}
		removed += len(b.ops)
		if err := b.flush(ctx, next != nil); err != nil {
			return err
		}
		from = next
	}
	if removed > 0 {
		b.Log.Info("fold: old index entries removed", "entries", removed)
	}
	return nil
}

// sweepBatch collects one batch of deletes. It returns the key to continue from, or nil at the end.
func (b *Build) sweepBatch(ctx context.Context, from []byte, keep [][]byte) (next []byte, err error) {
	end := store.PrefixEnd([]byte{byte(store.SpaceIndex)})
	err = store.Each(ctx, b.Store, store.IterOptions{Lower: from, Upper: end}, func(it store.Iterator) (bool, error) {
		for _, prefix := range keep { // sorted, so a seek can only land in a later one
			if bytes.HasPrefix(it.Key(), prefix) && !it.SeekTo(store.PrefixEnd(prefix)) {
				return false, nil
			}
		}
		if b.full() {
			next = bytes.Clone(it.Key())
			return false, nil
		}
		b.add(store.Op{Key: bytes.Clone(it.Key()), Delete: true})
		return true, nil
	})
	return next, err
}

// build adds the entries of the missing indexes in one pass over the rows, and then their marks. The caller flushes the
// last batch.
func (b *Build) build(ctx context.Context, t tableBuild) (err error) {
	x, has := &t.Table, capability.Of(b.Store)
	p := Progress{Table: x.codec.Name, Index: indexNames(x.list), Done: t.at.Done}
	bounds := x.codec.Bounds(x.codec.Schema.Prefix())
	p.Total, err = progress.Count(ctx, b.Store, has.Usage, bounds, func(key []byte) bool {
		return x.codec.Schema.Matches(store.NATSKey(key))
	})
	if err != nil {
		return err
	}
	meter := progress.Meter{
		Log: b.Log, Work: "building the indexes of table " + p.Table, Dir: has.Scratch,
		Total: func() uint64 { return p.Total },
	}
	meter.Begin(p.Done)
	defer meter.End()
	var set entrySet
	var scratch rowcodec.Scratch
	for {
		var rows uint64
		t.at.Next, err = x.eachRow(ctx, b.Store, t.at.Next, func(key string, row *rowcodec.Row) (bool, error) {
			rows++
			x.entries(&set, &scratch, key, row)
			for i := range set.len() {
				b.add(store.Op{Key: bytes.Clone(set.at(i))})
			}
			return !b.full(), nil
		})
		if err != nil {
			return err
		}
		p.Add(rows, t.at.Next == nil)
		if t.at.Next == nil {
			break // the rest is committed with the marks
		}
		t.at.Done = p.Done
		b.add(t.at.Op(x.checkpointName()))
		if err := b.flush(ctx, true); err != nil {
			return err
		}
		meter.Set(p.Done)
		b.report(p)
	}
	if t.at.Done > 0 {
		b.add(t.at.Op(x.checkpointName()))
	}
	for i := range x.list {
		b.add(store.Op{Key: x.mark(&x.list[i]), Value: []byte(x.list[i].Definition())})
	}
	if p.Done > 0 {
		b.report(p)
		b.Log.Info("fold: indexes built", "table", p.Table, "index", p.Index, "rows", p.Done)
	}
	return nil
}

func indexNames(list []index) string {
	names := make([]string, len(list))
	for i := range list {
		names[i] = list[i].Name
	}
	return strings.Join(names, ",")
}

func (b *Build) report(p Progress) {
	b.Log.Debug("fold: building indexes", "table", p.Table, "index", p.Index, "done", p.Done, "total", p.Total)
	if b.OnProgress != nil {
		b.OnProgress(p)
	}
}

func (b *Build) full() bool {
	return len(b.ops) >= cmp.Or(b.MaxOps, BatchOps) || b.size >= BatchBytes
}

func (b *Build) add(op store.Op) {
	b.ops = append(b.ops, op)
	b.size += len(op.Key) + len(op.Value)
}

// flush commits the collected ops without moving the cursor. more means that another batch follows.
func (b *Build) flush(ctx context.Context, more bool) error {
	if len(b.ops) == 0 {
		return nil
	}
	if err := b.Store.Apply(ctx, &store.Batch{Ops: b.ops, Bulk: more}, b.Store.Cursor()); err != nil {
		return err
	}
	clear(b.ops)
	b.ops, b.size = b.ops[:0], 0
	return nil
}

// eachRow calls f with each row from a store key on, until f returns false. It returns the store key to continue from,
// or nil at the end. The row is valid until f returns.
func (x *Table) eachRow(ctx context.Context, g store.Getter, from []byte, f func(string, *rowcodec.Row) (bool, error)) (next []byte, err error) {
	var loader rowcodec.Loader
	defer loader.Release()
	var row rowcodec.Row
	err = x.codec.EachStored(ctx, g, from, func(key string, it store.Iterator) (bool, error) {
		if !x.rows.ValidKey(key) {
			return true, nil
		}
		rec, err := rowcodec.RecordAt(it)
		row = (rowcodec.Row{Record: rec, Exists: true})
		if rec.Rejected {
			row, err = loader.Load(g, key)
		}
		if err != nil || !row.Exists {
			return true, err
		}
		more, err := f(key, &row)
		if !more {
			next = append(bytes.Clone(it.Key()), 0)
		}
		return more, err
	})
	return next, err
}
