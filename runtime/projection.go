package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/vocabulary"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store"
)

// defaultApplyCacheBytes is the default of ProjectionOptions.CacheBytes.
const defaultApplyCacheBytes = 32 << 20

// ProjectionOptions configure a projection. The zero value is valid.
type ProjectionOptions struct {
	// Options are those of a fold, except that Bucket, Scope and Journal must be unset. Batch limits count records. Repair.Source
	// supplies artifacts if the stream is trimmed, or under RepairRestore for every rebuild. Events.Rebuild also reports the
	// records of a rebuild, with an empty Table. Mass deletes are reported only if MassDeleteAt is set.
	Options
	// Version names what apply computes. Change it whenever apply would compute other rows from existing records. Rows of
	// another version, or from before a table was added, are served unchanged while new ones are built beside them.
	Version string
	// Tables holds the options of individual tables.
	Tables []TableConfig
	// CacheBytes limits the rows that are kept in memory for apply. The default is 32 MiB, or an eighth of the
	// memory budget if that is less. The rows are committed when it is full.
	// A projection that is Batch.BulkMax records behind commits only then, or every five seconds.
	CacheBytes int
}

// Validate returns an error if an option is invalid.
func (o ProjectionOptions) Validate() error {
	switch {
	case o.Bucket != "" || !o.Scope.IsAll():
		return errors.New("options Bucket and Scope do not apply to a projection")
	case o.Journal != (JournalOptions{}):
		return errors.New("option Journal does not apply to a projection, whose history is its stream; remove the option")
	case o.CacheBytes < 0:
		return fmt.Errorf("option CacheBytes is %d; it must not be negative (0 selects the default)", o.CacheBytes)
	}
	return o.Options.Validate()
}

// TableConfig is the options of one table of a projection.
type TableConfig struct {
	d    *desc
	opts []TableOption
	// byTypes is true if d has only the table's Go types.
	byTypes bool
}

func (c TableConfig) isFor(d *desc) bool {
	matchesByTypes := c.byTypes && c.d.types == d.types
	return c.d == d || matchesByTypes
}

// ForHooks is ForTable for the result of a generated function such as WithRouteHooks, which determines its table. It
// also returns a nil message of the table's type, or nil if the option sets no hooks.
func ForHooks(hooks TableOption) (TableConfig, proto.Message) {
	raw, ok := hooks.(*rawHooks)
	if !ok {
		return TableConfig{}, nil
	}

	d := &desc{types: raw.types}
	return TableConfig{d: d, opts: []TableOption{hooks}, byTypes: true}, raw.types.value
}

// ForTable returns options such as Resident or hooks for the table with this description.
func ForTable[K Key, V proto.Message](d *Desc[K, V], opts ...TableOption) TableConfig {
	return TableConfig{d: &d.d, opts: opts}
}

// AllowPartialTable lets a table join a projection whose stream has lost its first records; see fold.AllowPartialTable.
func AllowPartialTable() TableOption { return tableOption(func(o *tableOptions) { o.partial = true }) }

// StreamLog is the stream that a projection follows. Only package foldstream implements it.
type StreamLog = projection.Log

// ProjectionBuilder collects the tables of a projection. It is for generated code.
type ProjectionBuilder struct {
	b     *Builder
	log   StreamLog
	codec *rowcodec.Stream
	o     ProjectionOptions
	descs []*desc
	bind  func(*Tx) applyFunc
	lock  applyLock
	err   error

	release *projection.Release // set by start
}

// NewProjectionBuilder returns a builder, whose errors Project reports. It is for generated code.
func NewProjectionBuilder(log StreamLog, s Store, o ProjectionOptions) *ProjectionBuilder {
	o.MassDeleteAt = cmp.Or(o.MassDeleteAt, 1<<63) // its deletes lose nothing: the stream has the records
	o.CacheBytes = cmp.Or(o.CacheBytes, capability.Of(s).Budget.ApplyCache(defaultApplyCacheBytes))
	b := &ProjectionBuilder{log: log, o: o, lock: make(applyLock, 1)}
	b.codec, b.err = log.Codec()
	if b.err = cmp.Or(b.err, o.Validate()); b.err == nil {
		b.b = newBuilder(log.Name(), schema.StreamBucket(b.codec.Schema.Name), s, o.Options)
	}
	return b
}

// ProjectedTable adds a table to a projection. It is for generated code.
//
//go:noinline
func ProjectedTable[K Key, V proto.Message](b *ProjectionBuilder, d *Desc[K, V]) *Table[K, V] {
	return &Table[K, V]{b.add(&d.d)}
}

// ProjectedUnorderedTable is ProjectedTable for an UnorderedTable.
func ProjectedUnorderedTable[K Key, V proto.Message](b *ProjectionBuilder, d *Desc[K, V]) *UnorderedTable[K, V] {
	return &UnorderedTable[K, V]{ProjectedTable(b, d)}
}

func (b *ProjectionBuilder) add(d *desc) (v *view) {
	b.descs = append(b.descs, d)
	if b.err == nil {
		v, b.err = b.b.register(d, optionsOf(b.o.Tables, d))
	}
	return v
}

// Projection is a fold whose rows are computed from the records of a stream. Its cursor is the number of records applied,
// and Status.Bucket is the stream's address. It is safe for concurrent use.
type Projection struct {
	*Fold
	codec   *rowcodec.Stream
	decider *projection.Decider
}

// Base returns the projection's fold. It is for the module's root package.
func (p *Projection) Base() *Fold { return p.Fold }

// Project starts a projection, as [Builder.Start] starts a fold. Generated code wraps it.
//
// apply is called with each record in order. Its writes are committed together with the cursor, so each record has its
// effect exactly once. It is also called for the records that [Decide] tries, again for a record that was not committed,
// and concurrently by [Fold.Replay], so its result must depend only on the record and the rows.
//
// An error or a panic undoes the record, which is repeated after a pause. [MaxFailures] in a row stop the projection unless
// Options.KeepRetrying is set. To refuse one record and go on, return [RejectRecord].
func Project[E proto.Message, T any](ctx context.Context, b *ProjectionBuilder, apply func(T, Record[E]) error, bind func(*Tx) T) (*Projection, error) {
	if apply == nil {
		return nil, errors.New("start projection: apply is nil")
	}
	b.bind = func(tx *Tx) applyFunc {
		tables := bind(tx)
		return func(u *kv.Update, m proto.Message) error { return apply(tables, RecordOf(u, m.(E))) }
	}
	p, err := b.start(ctx)
	if err != nil {
		return nil, fmt.Errorf("start projection of %s: %w", b.log.Name(), err)
	}
	return p, nil
}

func (b *ProjectionBuilder) start(ctx context.Context) (_ *Projection, err error) {
	if b.err != nil {
		return nil, b.err
	}
	defer b.b.undoFailedStart(&err)
	isForeign := func(c TableConfig) bool { return !slices.ContainsFunc(b.descs, c.isFor) }
	if i := slices.IndexFunc(b.o.Tables, isForeign); i >= 0 {
		return nil, fmt.Errorf("option Tables[%d] is not for a table of this projection", i)
	}
	if err := errors.Join(b.b.errs...); err != nil {
		return nil, err
	}
	b.b.warnOfWrappers()
	b.release = b.newRelease()
	f, err := b.open(ctx, b.b)
	if errors.Is(err, ErrSchemaChanged) {
		err = unservable{err}
	}
	if err != nil {
		return nil, err
	}
	r := b.rebuilder(f)
	f.rebuilder = r
	cfg := b.followerConfig(f, r, b.lock, &f.sink.stats)
	cfg.NewRepairer = func(to repair.Folder) follower.Repairer { r.Folder = to; return r }
	served, err := r.Attach(ctx, f.store, &f.sink.commits)
	if err != nil {
		return nil, err
	}
	f.store = served
	for _, t := range f.sink.tables {
		t.served = served
	}
	p := &Projection{Fold: f, codec: b.codec}
	tried := b.o.CacheBytes / 4 // a shared batch is tried at four times
	t := &trial{recordApplier: b.newApplier(f, b.lock, tried), sink: f.sink, entries: map[*table]*index.Writer{}}
	t.tx.tried = true
	p.decider = &projection.Decider{
		Log: b.log, Snapshot: p.currentSnapshot, Wait: p.waitFor, LiveSince: p.liveSince, History: r.History, Try: t.try, MaxBytes: tried,
	}
	f.begin(cfg)
	return p, f.OnClose(b.log.Close)
}

// open opens the tables in a store, after noting which of them are new to it or have changed.
func (b *ProjectionBuilder) open(ctx context.Context, in *Builder) (*Fold, error) {
	former, err := migrate.FormerNames(ctx, in.store, migrationTables(in.tables))
	if err != nil {
		return nil, err
	}
	if err := projection.MarkIncomplete(ctx, in.store, in.name, b.tableNames(), former); err != nil {
		return nil, err
	}
	if err := b.noteRefolds(ctx, in, former); err != nil {
		return nil, err
	}
	if err := b.hideEarlierReasons(ctx, in.store); err != nil {
		return nil, err
	}
	return in.open(ctx)
}

func (b *ProjectionBuilder) tableNames() (names []string) {
	for _, t := range b.b.tables {
		names = append(names, string(t.Schema.Message))
	}
	return names
}

// unservable replaces the hint of a *SchemaError, which is about a bucket.
type unservable struct{ error }

func (e unservable) Unwrap() error { return e.error }

func (unservable) Hint() string {
	return "start with an empty store directory; or keep the table, add one with another name and key, and change Version"
}

// followerConfig returns the configuration of a fold, with a stream as its source and a recordSink as its handler.
func (b *ProjectionBuilder) followerConfig(f *Fold, source kv.Watcher, lock applyLock, counts *sinkStats) follower.Config {
	k := &recordSink{tableSink: f.sink, recordApplier: b.newApplier(f, lock, b.o.CacheBytes), counts: counts, rows: [1]*follower.Batch{{}}}
	k.rebuilder = f.rebuilder
	f.sink.Parse(k.rows[0], 0)
	cfg := f.followerConfig(source, nil)
	cfg.Handler, cfg.Deriver, cfg.Fatal = k, k, isFinal
	opened := cfg.Events.WatchOpened
	cfg.Events.WatchOpened = func(after Cursor, info kv.LogInfo) {
		k.created.Store(info.Created.UnixNano())
		opened(after, info)
	}
	return cfg
}

func (b *ProjectionBuilder) rebuilder(f *Fold) *projection.Rebuilder {
	r := &projection.Rebuilder{
		Log: b.log, PolledTail: new(atomic.Uint64), Version: b.o.Version, Tables: b.tableNames(), Options: b.o.Repair, Logger: f.sink.log,
		Fits: f.sink.fits, Release: b.release,
		Project: func(ctx context.Context, s store.Store, from projection.Source, applied func(uint64)) error {
			return b.projectAside(ctx, f, s, from, applied)
		},
		Prepare: func(ctx context.Context, s store.Store) error {
			_, err := b.openAside(ctx, s, nil)
			if errors.Is(err, ErrSchemaChanged) || errors.As(err, new(*HaltError)) {
				return &projection.ApplyStopped{Err: err}
			}
			return err
		},
	}
	for i, d := range b.descs {
		var o tableOptions
		o.apply(optionsOf(b.o.Tables, d))
		if o.partial {
			r.Partial = append(r.Partial, r.Tables[i])
		}
	}
	r.Options.Chunk = cmp.Or(r.Options.Chunk, b.o.Batch.Max, defaultBatchMax)
	if fn := b.o.Events.Rebuild; fn != nil {
		r.OnProgress = func(done, total uint64) { fn(RebuildProgress{Done: done, Total: total}) }
	}
	return r
}

// openAside opens the same tables in another store, without hooks, residents or events.
func (b *ProjectionBuilder) openAside(ctx context.Context, s store.Store, onApplied func(Applied)) (*Fold, error) {
	o := b.b.o
	o.Events, o.OnApplied, o.KeepRetrying, o.Logger = Events{}, onApplied, false, o.Logger.With("rebuild", b.o.Version)
	aside := newBuilder(b.b.name, b.b.logical, s, o)
	for i, d := range b.descs {
		if _, err := aside.register(d, []TableOption{WithValidator(b.b.tables[i].validator)}); err != nil {
			return nil, err
		}
	}
	return b.open(ctx, aside)
}

// projectAside runs the projection of outer in another store until it has caught up.
func (b *ProjectionBuilder) projectAside(ctx context.Context, outer *Fold, s store.Store, from projection.Source, applied func(uint64)) error {
	f, err := b.openAside(ctx, s, func(a Applied) { applied(a.Cursor.Revision()) })
	if err == nil {
		var cfg follower.Config
		rebuilds := from.Until == 0 // a replay that hangs or fails does not stop updates
		if rebuilds {
			cfg = b.followerConfig(f, from, b.lock, &outer.sink.stats)
			cfg.KeepRetrying = b.o.KeepRetrying
		} else {
			cfg = b.followerConfig(f, from, make(applyLock, 1), &f.sink.stats)
		}
		cfg.Abandon = ctx // outer waits only briefly before it closes the store
		f.begin(cfg)
		if rebuilds {
			outer.rebuildTimers.Store(f.sink.timers)
			outer.rebuilding.Store(f.follower)
			defer outer.rebuildTimers.Store(nil)
			defer outer.rebuilding.Store(nil)
		}
		waited, closed := f.WaitHydrated(ctx), f.Close()
		err = cmp.Or(ctx.Err(), f.Err(), waited, closed)
	}
	if errors.As(err, new(*ApplyError)) || errors.Is(err, ErrSchemaChanged) {
		return &projection.ApplyStopped{Err: err}
	}
	return err
}

// followerStatus returns the follower's status, with the failures of a running rebuild.
func (f *Fold) followerStatus() follower.Status {
	s := f.follower.Status()
	if rebuilding := f.rebuilding.Load(); rebuilding != nil && s.FlushErr == nil {
		aside := rebuilding.Status()
		s.Failures, s.FlushErr, s.WatchErr = aside.Failures, aside.FlushErr, cmp.Or(aside.WatchErr, s.WatchErr)
	}
	return s
}

func (f *Fold) setAside(ctx context.Context, bounds store.IterOptions) iter.Seq2[*Rejection, error] {
	return func(yield func(*Rejection, error) bool) {
		more := true
		err := store.Each(ctx, f.store, bounds, func(it store.Iterator) (bool, error) {
			value, err := it.Value()
			if err != nil {
				return false, err
			}
			rej, err := parseRejection(value)
			if err == nil {
				more = yield(rej, nil)
			}
			return more, err
		})
		if err != nil && more {
			yield(nil, fmt.Errorf("rejected records of %s: %w", f.bucket, err))
		}
	}
}

// ErrUnknownEvent matches the error of [Decide] on a node whose schema lacks the event of some record. Nothing was appended.
// A binary record is such an event too if the schema gives one of its fields another wire type.
var ErrUnknownEvent = projection.ErrUnknownEvent

func (b *ProjectionBuilder) newRelease() *projection.Release {
	r := &projection.Release{
		Words:      vocabulary.Of(b.codec.Message.Descriptor(), b.codec.Schema.Codec == foldv1.Codec_CODEC_PROTOJSON),
		HasSecrets: b.codec.HasSecrets(),
		Loses:      b.loses,
		Skipped:    skippedReason,
	}
	for _, t := range b.b.tables {
		r.Tables = append(r.Tables, t.Table)
	}
	return r
}

// loses implements projection.Release.Loses. apply reads a row whose only fault is a pattern.
func (b *ProjectionBuilder) loses(u *kv.Update) bool {
	for _, t := range b.b.tables {
		if t.Schema.Matches(u.Key) && t.owns(u.Key) {
			_, rej := t.parse(u, t.newKey())
			return rej != nil && !rej.forPattern()
		}
	}
	return false
}

// skippedReason implements projection.Release.Skipped.
func skippedReason(rejection []byte) (string, bool) {
	rej, err := parseRejection(rejection)
	if err != nil || rej.Code != ValueDecode {
		return "", false
	}
	return fmt.Sprint(rej.Err), true
}

// noteRefolds records the schema changes that call for a rebuild. It must precede the migration of the store.
func (b *ProjectionBuilder) noteRefolds(ctx context.Context, in *Builder, former map[string]string) error {
	labels, err := layout.ReadLabels(in.store)
	if err != nil || labels.Bucket != in.name { // the store is new, or checkStore refuses it
		return err
	}
	refolds, err := migrate.Refolds(ctx, in.store, migrationTables(in.tables))
	if err != nil {
		return err
	}
	return b.release.NoteRefolds(ctx, in.store, refolds, former)
}

// maxReplayKeys is the most keys that a ReplayReport lists.
const maxReplayKeys = 20

// ReplayReport is the result of Fold.Replay.
type ReplayReport struct {
	Stream  string `json:"stream"`
	Version string `json:"version"`
	// From is the number of the first record that was applied again, and Cursor that of the one after the last.
	From   uint64 `json:"from,string"`
	Cursor uint64 `json:"cursor,string"`
	// Stored and Replayed are the digests of the two sets of rows.
	Stored   string `json:"stored"`
	Replayed string `json:"replayed"`
	// Differences counts the rows that differ, and Keys holds the first 20 of them.
	Differences uint64   `json:"differences"`
	Keys        []string `json:"keys,omitempty"`
}

// Replay checks that a projection's rows follow from its stream. It applies the records again, up to the current cursor,
// and compares the results. They differ if apply reads a clock, a random number or a map's order, or was changed without a
// new Version. On a trimmed stream it begins at the oldest usable artifact.
//
// The projection keeps running, and its store holds a second copy of the rows meanwhile. Differences go into the report; an
// error means that the check did not finish.
func (f *Fold) Replay(ctx context.Context) (*ReplayReport, error) {
	if f.rebuilder == nil {
		return nil, fmt.Errorf("replay: this node follows bucket %q, and only a projection can be replayed", f.bucket)
	}
	snap, err := f.snapshot()
	if err != nil {
		return nil, fmt.Errorf("replay %s: %w", f.bucket, err)
	}
	defer func() { _ = snap.Close() }()
	ctx, cancel := f.untilStopped(ctx)
	defer cancel()
	r := &ReplayReport{Stream: f.bucket, Version: f.rebuilder.Version, Cursor: snap.Cursor().Revision()}
	differs := func(key string) {
		r.Differences++
		if len(r.Keys) < maxReplayKeys {
			r.Keys = append(r.Keys, key)
		}
	}
	err = f.rebuilder.Replay(ctx, f.running, snap, differs, func(again store.Getter, from uint64) error {
		stored, err1 := DigestOf(ctx, snap)
		replayed, err2 := DigestOf(ctx, again)
		r.From, r.Stored, r.Replayed = from, stored.String(), replayed.String()
		return cmp.Or(err1, err2)
	})
	if err != nil {
		return nil, fmt.Errorf("replay %s: %w", f.bucket, cmp.Or(context.Cause(ctx), err))
	}
	return r, nil
}
