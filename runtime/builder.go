package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/follower"
	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/migrate"
	"github.com/typedfold/fold/internal/row/resident"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// corePlan hides the name of the field that a Builder embeds.
type corePlan = core.Plan

// Builder collects the tables of one bucket's fold. It is for one goroutine and one Start.
//
// As a way to start a fold it is frozen: it keeps working, and gets no new features. Prefer Open of the module's root package.
type Builder struct {
	bucket   kv.Bucket // nil for a projection
	name     string    // of the bucket or the stream
	store    store.Store
	o        Options
	logical  string
	tables   []*table
	started  bool
	errs     []error
	recovery recovery
	sink     *tableSink // set by open
	// createBucket creates the bucket again, or is nil if the fold may not.
	createBucket func(context.Context) error
	// adopted is the result of adoptionReport.
	adopted  *RepairReport
	corePlan //lint:ignore U1000 package core calls its method
	// refoldRows is the number of rows that a migration checks per batch.
	refoldRows int
	// wholeSchema is true if a Binder registers every table, so that some may lie outside the scope.
	wholeSchema bool
	// running is the fold, once Start has succeeded.
	running atomic.Pointer[Fold]
}

// NewBuilder returns a builder for a fold of the bucket into the store. Start reports invalid options.
func NewBuilder(bucket Bucket, s Store, o Options) *Builder {
	b := newBuilder("", o.Bucket, s, o)
	if bucket != nil {
		b.bucket, b.name, b.logical = bucket, bucket.Name(), cmp.Or(o.Bucket, bucket.Name())
	} else {
		b.errs = append(b.errs, errors.New("no bucket"))
	}
	return b
}

func newBuilder(name, logical string, s Store, o Options) *Builder {
	b := &Builder{name: name, logical: logical, store: s, o: o, refoldRows: migrate.DefaultBatchRows}
	if err := o.Validate(); err != nil {
		b.errs = append(b.errs, err)
	}
	if s == nil {
		b.errs = append(b.errs, errors.New("no store"))
	}
	b.o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, DefaultShutdownTimeout)
	if b.o.Logger == nil {
		b.o.Logger = slog.Default()
	}
	return b
}

// Register adds a table. Generated code wraps it. It returns an error if the table belongs to another logical bucket, is
// already registered, or has a key pattern that overlaps another table's.
//
//go:noinline
func Register[K Key, V proto.Message](b *Builder, d *Desc[K, V], opts ...TableOption) (*Table[K, V], error) {
	v, err := b.register(&d.d, opts)
	if err != nil {
		return nil, err
	}
	return &Table[K, V]{v}, nil
}

func (b *Builder) register(d *desc, opts []TableOption) (*view, error) {
	c, err := d.compile()
	if err != nil {
		return nil, err
	}
	if b.started {
		return nil, fmt.Errorf("register table %s: the node has been started", c.Name)
	}
	if err := b.checkTable(c.Schema); err != nil {
		return nil, fmt.Errorf("register table %s: %w", c.Name, err)
	}
	var o tableOptions
	o.apply(opts)
	if of := o.hooks.types; of.key != nil && of != d.types {
		return nil, fmt.Errorf("register table %s: hooks belong to another table: %T", c.Name, of.value)
	}
	if len(o.followers) > 0 && (o.hooks.load != nil || o.hooks.apply != nil) {
		return nil, fmt.Errorf("table %s has both Hooks and Follow; use a second Follow in place of Hooks", c.Name)
	}
	if isNil(o.validator) {
		o.validator = b.o.Validator
	}
	if c, err = c.validating(o.validator, hintTableValidator); err != nil {
		return nil, fmt.Errorf("register: %w", err)
	}
	if err := c.prepare(); err != nil {
		return nil, fmt.Errorf("register table %s: its validator: %w", c.Name, err)
	}
	c.warnOfIgnoredRules(b.o.Logger)
	t := &table{codec: *c, position: len(b.tables), owns: c.Schema.Matches, hooks: o.hooks, derivations: o.derivations}
	t.desc, t.followers, t.allowsRejected = d, o.followers, o.allowsRejected
	t.Table = c.WithLogger(b.o.Logger)
	if t.indexes, err = index.Compile(t.Table, &t.codec); err != nil {
		return nil, fmt.Errorf("register table %s: %w", c.Name, err)
	}
	if o.resident {
		t.residents, t.seed = resident.New(c.equalKeys), maphash.MakeSeed()
		t.lookups = index.NewResident(t.Table)
		t.lists = index.NewLists(t.Table, listSource{t})
	}
	b.tables = append(b.tables, t)
	return &view{t: t}, nil
}

// checkTable returns an error if t can't be added.
func (b *Builder) checkTable(t *schema.Table) error {
	if t.Bucket != b.logical {
		return &BucketError{What: "table " + t.GoName, Has: t.Bucket, Want: b.logical, hint: hintTableOfFold}
	}
	if !b.wholeSchema && !scopeIntersects(b.o.Scope, t) {
		return fmt.Errorf("its keys %q are all outside of the node's scope %v", t.Key(), b.o.Scope)
	}
	for _, other := range b.tables {
		have := other.Schema
		if have.Message == t.Message {
			return fmt.Errorf("it is registered already")
		}
		if witness, ok := schema.Overlap(have, t); ok {
			return &OverlapError{A: have.GoName, B: t.GoName, PatternA: have.Key(), PatternB: t.Key(), Witness: witness}
		}
	}
	return nil
}

func scopeIntersects(s kv.Scope, t *schema.Table) bool {
	if s.IsAll() {
		return true
	}
	for _, p := range s.List() {
		if strings.HasPrefix(t.Prefix(), p) || !t.Singleton() && strings.HasPrefix(p, t.Prefix()) {
			return true
		}
	}
	return false
}

// Start checks the store against the bucket and the schemas, migrates it if they have changed, loads resident tables, runs
// Load hooks, and then follows the bucket in the background. It does not wait for the server, so a node serves what it has
// on disk while the server is unreachable. ctx bounds only Start itself.
//
// With Options.KeepRetrying there is one exception. If a Load hook fails, or three processes in a row ended soon after their
// start, a stored row may be the cause. Start may then catch up first, if the server answers.
//
// On success the fold owns the store, and Close closes it. On an error the caller must close the store.
func (b *Builder) Start(ctx context.Context) (*Fold, error) {
	if b.started {
		return nil, errors.New("start fold: started already")
	}
	if err := errors.Join(b.errs...); err != nil {
		return nil, fmt.Errorf("start fold: %w", err)
	}
	if err := b.checkScope(); err != nil {
		return nil, fmt.Errorf("start the node of bucket %q: %w", b.name, err)
	}
	if c := capability.OfBucket(b.bucket).Recreatable; c != nil { // before anything calls MustExist
		b.createBucket = c.Creator()
	}
	bucket.NoteStart(ctx, b.bucket)
	b.warnOfWrappers()
	if b.o.KeepRetrying {
		return b.startRecovering(ctx)
	}
	return b.start(ctx)
}

func (b *Builder) start(ctx context.Context) (_ *Fold, err error) {
	defer b.undoFailedStart(&err)
	f, err := b.open(ctx)
	if err == nil {
		err = f.findOwned()
	}
	if err != nil {
		return nil, fmt.Errorf("start the node of bucket %q: %w", b.name, err)
	}
	cfg := f.followerConfig(b.bucket, b.bucket)
	cfg.Adopted = b.adopted
	f.sink.describeMirrored(&cfg)
	f.describeTransient(&cfg, b.createBucket)
	f.describeTrimmed(&cfg)
	cfg.HasPeers = core.HasPeers(b) && len(cfg.KeptTables) > 0
	if err := b.describeChoice(&cfg); err != nil {
		return nil, err
	}
	f.sink.describeRetries(&cfg)
	if err := f.describeErasures(ctx, &cfg); err != nil {
		return nil, fmt.Errorf("start the node of bucket %q: record the tables with secrets: %w", b.name, err)
	}
	f.describeSafety(&cfg)
	f.reportLogChanges(&cfg.Events)
	if err := b.openJournal(f, &cfg); err != nil {
		return nil, fmt.Errorf("start the node of bucket %q: open the journal: %w", b.name, err)
	}
	f.eraseSecretsAtRepairs(&cfg)
	f.begin(cfg)
	if f.sink.journal != nil {
		f.keepJournal()
	}
	f.keepErasing()
	f.keepSafetyCopy()
	f.startCleaner()
	b.running.Store(f)
	return f, nil
}

// undoFailedStart releases what a start has taken, if it has failed with *err.
func (b *Builder) undoFailedStart(err *error) {
	if *err == nil {
		return
	}
	b.releaseDerivations()
	if b.sink != nil {
		b.sink.endFollowContext()
	}
}

// open returns a fold that is ready to begin.
func (b *Builder) open(ctx context.Context) (*Fold, error) {
	b.started = true
	f := &Fold{store: b.store, bucket: b.name, source: b.bucket, o: b.o}
	f.sink = newTableSink(b.tables, b.store, b.o.Events)
	b.sink = f.sink
	f.sink.attempt.omitFirst = b.recovery.plan.Guard && b.recovery.log != nil
	f.sink.log = b.o.Logger.With("bucket", f.bucket)
	f.sink.timers = follower.NewWatchdog(cmp.Or(b.o.StuckAfter, DefaultStuckAfter), f.sink.log)
	return f, b.prepare(ctx, f)
}

// warnOfWrappers logs what the fold loses because its store or its bucket is a wrapper.
func (b *Builder) warnOfWrappers() {
	warn := func(wrapper any, lost []string, example string) {
		if len(lost) > 0 {
			b.o.Logger.Warn("fold: a wrapper hides methods of what it wraps", "bucket", b.name, "wrapper", fmt.Sprintf("%T", wrapper),
				"effect", strings.Join(lost, "; "), "hint", "embed the concrete type, such as "+example+", and not an interface")
		}
	}
	warn(b.store, capability.HiddenByStore(b.store), "*pebblestore.Store")
	warn(b.bucket, capability.HiddenByBucket(b.bucket), "*natskv.Bucket")
}

func (b *Builder) prepare(ctx context.Context, f *Fold) error {
	if err := b.claimDerivations(); err != nil {
		return err
	}
	if err := b.checkStore(ctx, f.sink); err != nil {
		return err
	}
	if err := b.indexBuild().Run(ctx); err != nil {
		return err
	}
	if err := f.sink.rejected.load(ctx, b.store, f.sink.table); err != nil {
		return err
	}
	seen := index.NewKeyFilter(capability.Of(b.store).Budget.KeyFilter(index.KeyFilterBytes))
	for _, t := range b.tables {
		c := &t.count
		c.Commits, c.Allowed, c.Table = &f.sink.commits, f.sink.hydrated.Load, string(t.Schema.Message)
		if err := c.Load(b.store); err != nil {
			return err
		}
		if t.indexes != nil {
			var err error
			if t.entries, err = index.NewWriter(ctx, b.store, t.indexes, seen); err != nil {
				return err
			}
		}
		if err := t.load(ctx, b.store); err != nil {
			return err
		}
		if err := t.lost.load(ctx); err != nil {
			return err
		}
		if err := b.runLoad(ctx, t, &f.sink.timers.Worker); err != nil {
			return err
		}
	}
	f.sink.warnOfUnusable()
	return nil
}

func (b *Builder) indexBuild() *index.Build {
	return &index.Build{Store: b.store, Tables: indexesOf(b.tables), Log: b.o.Logger, OnProgress: b.onProgress}
}

func (b *Builder) onProgress(p index.Progress) {
	if f := b.o.Events.Rebuild; f != nil {
		f(RebuildProgress(p))
	}
}

func indexesOf(tables []*table) (all []*index.Table) {
	for _, t := range tables {
		if t.indexes != nil {
			all = append(all, t.indexes)
		}
	}
	return all
}
