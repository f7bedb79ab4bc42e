package follower

import (
	"context"
	"errors"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/typedfold/fold/internal/follow/census"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// This file connects audits to package census. A first load or an audit yields a baseline, and a later commit stores
// it. The baseline describes the log, so updates need not change it. Only their markers are recorded beside it. A
// repair may change any row, and removes the baseline.

const (
	// metaCensus holds the record of a census.Baseline.
	metaCensus = "census"
	// fewKeys is the number of keys up to which a listing takes about as few messages as a census.
	fewKeys = 100
)

var (
	errNoBaseline     = errors.New("no recent listing of this bucket is recorded")
	errTTLsUnrecorded = errors.New("the TTLs of the rows must be read")
	errMoreRows       = errors.New("the node has more rows than the bucket has keys")
)

// baselineChange is a record that has yet to be stored. An empty one removes the stored record.
type baselineChange struct {
	record []byte
	// from is the lowest cursor that it may be committed with.
	from uint64
	// at is the baseline's revision. The recorded markers up to it are no longer needed.
	at uint64
}

func changeTo(b *census.Baseline, from uint64) *baselineChange {
	return &baselineChange{record: b.Record(), from: from, at: b.At}
}

// baselines holds the latest baselineChange until it is committed. It is safe for concurrent use.
type baselines struct {
	mu      sync.Mutex
	pending *baselineChange
	writing *baselineChange // by the commit in progress

	markers census.Recorder // belongs to the worker
}

func (b *baselines) set(change *baselineChange) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending = change
}

func (b *baselines) drop() { b.set(&baselineChange{at: math.MaxUint64}) }

// beginCommit returns the change to commit with a cursor, or nil.
func (b *baselines) beginCommit(cursor uint64) *baselineChange {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writing = nil
	if b.pending != nil && cursor >= b.pending.from {
		b.writing = b.pending
	}
	return b.writing
}

func (b *baselines) committed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pending == b.writing {
		b.pending = nil
	}
	b.writing = nil
}

func (b *baselines) latest(s store.Getter) ([]byte, error) {
	b.mu.Lock()
	change := b.pending
	b.mu.Unlock()
	if change != nil {
		return change.record, nil
	}
	return store.Meta(s, metaCensus)
}

// appendCensusOps appends the ops that store a new baseline, and the markers of the flush in progress.
func (f *Follower) appendCensusOps(ops []store.Op, cursor uint64) (_ []store.Op, err error) {
	if change := f.baselines.beginCommit(cursor); change != nil {
		record := change.record
		ops = append(ops, store.Op{Key: store.MetaKey(metaCensus), Value: record, Delete: len(record) == 0})
		if ops, err = census.AppendForget(f.ctx, ops, f.cfg.Store, change.at, cursor); err != nil {
			return ops, err
		}
	}

	markers := lastingMarkers(f.flush.batches)
	if len(markers) == 0 || f.counter(f.log.latest.Load().info) == nil {
		return ops, nil
	}
	return f.baselines.markers.AppendOps(f.ctx, ops, f.cfg.Store, markers)
}

// lastingMarkers returns the markers without a TTL that the watch has delivered. Those of a first load or a re-list
// are left to the next baseline.
func lastingMarkers(batches []*Batch) (markers []census.Marker) {
	for _, b := range batches {
		if b.Injected() {
			continue
		}
		for i := range b.Updates {
			u := &b.Updates[i]
			if revision := u.Version.Seq(); u.Op != kv.OpPut && u.TTL == 0 && revision > b.ListedTo {
				key := census.Hash(u.Key)
				markers = append(markers, census.Marker{Key: key, Revision: revision, UnixNano: u.UnixNano})
			}
		}
	}
	return markers
}

// counter returns nil if the fold's audits always list a log.
func (f *Follower) counter(log kv.LogInfo) bulk.Counter {
	counter, ok := f.logHas.Bulk.(bulk.Counter)
	hasAudits := f.cfg.Store != nil && f.cfg.Reader != nil
	if !ok || !hasAudits || log.Subjects <= fewKeys || !counter.CanCount(f.cfg.Scope) {
		return nil
	}
	return counter
}

// newBaseline returns an empty baseline for a listing or a load that begins now, or nil if none is needed.
func (f *Follower) newBaseline(log kv.LogInfo) *census.Baseline {
	if f.counter(log) == nil {
		return nil
	}
	return &census.Baseline{
		Log: log.Created.UnixNano(), Listed: time.Now().UnixNano(), Scope: f.cfg.Scope.String(), At: log.Last,
	}
}

// noteLoaded adds a delivery to the baseline of a first load. A load that takes several watches yields none.
func (f *Follower) noteLoaded(ow *openWatch, updates []kv.Update, frontier uint64) {
	if ow.baseline == nil {
		return
	}
	for i := range updates {
		u := &updates[i]
		frontier = max(frontier, u.Version.Seq())
		if u.Op != kv.OpPut {
			ow.baseline.Add(kv.KeyVersion{Key: u.Key, Version: u.Version, Op: u.Op, UnixNano: u.UnixNano, TTL: u.TTL})
		}
	}

	if head := ow.reading.info.Last; frontier >= head {
		f.baselines.set(changeTo(ow.baseline, head))
		ow.baseline = nil
	}
}

// auditCensus is the repair.Census of one audit.
type auditCensus struct {
	f    *Follower
	fold *auditedFold
	// lacksTTLs is true if only a listing has the TTLs of some rows.
	lacksTTLs bool

	listing *census.Baseline // of the listing in progress; may be nil
	next    *baselineChange  // to store if the audit succeeds; may be nil
}

func (a *auditCensus) Check(ctx context.Context, log kv.LogInfo) (rows, listed uint64, err error) {
	f := a.f
	a.listing, a.next = f.newBaseline(log), nil
	if a.lacksTTLs {
		return 0, 0, errTTLsUnrecorded
	}
	record, err := f.baselines.latest(f.cfg.Store)
	if err != nil {
		return 0, 0, err
	}
	base, ok := census.Parse(record)
	counter := f.counter(log)
	if !ok || counter == nil || !base.Serves(log, f.cfg.Scope, time.Now()) {
		return 0, 0, errNoBaseline
	}

	if err := a.fold.waitApplied(ctx, log.Last); err != nil {
		return 0, 0, err
	}
	settled := f.Status().Settled // before the snapshot, which must not be older
	snap, err := f.cfg.Store.Snapshot()
	if err != nil {
		return 0, 0, err
	}
	defer func() { _ = snap.Close() }()

	scope := f.cfg.Scope
	stored := censusRows{snap: snap, scope: scope, settled: settled}
	stored.maxRows = log.Subjects + max(stored.Cursor(), log.Last) - log.Last // each later message may add a key
	result, err := census.Check(ctx, base, stored, censusLog{counter, scope}, census.DefaultLimits())
	if err == nil {
		a.next = changeTo(&result.Next, 0)
	}
	return result.Rows, result.Listed, err
}

func (a *auditCensus) Listed(k kv.KeyVersion) {
	if a.listing != nil {
		a.listing.Add(k)
	}
}

func (a *auditCensus) Compared() {
	if a.listing != nil {
		a.listing.At = min(a.listing.At, a.f.Status().Settled)
		a.next = changeTo(a.listing, 0)
	}
}

// censusRows is a census.Rows.
type censusRows struct {
	snap    store.Snapshot
	scope   kv.Scope
	settled uint64
	// maxRows ends a scan early. A node may keep far more evicted rows than its bucket has keys.
	maxRows uint64
}

func (r censusRows) Settled() uint64 { return r.settled }

func (r censusRows) Cursor() uint64 { return r.snap.Cursor().Revision() }

// EachRevision does not use store.EachRow, which would decode and allocate each key.
func (r censusRows) EachRevision(ctx context.Context, visit func(uint64)) error {
	prefixes := r.scope.List()
	if r.scope.IsAll() {
		prefixes = []string{""}
	}
	var rows uint64
	for _, prefix := range prefixes {
		err := store.EachValue(ctx, r.snap, store.AppendKey(nil, store.SpaceData, prefix), func(_, value []byte) error {
			if rows++; rows > r.maxRows {
				return errMoreRows
			}
			record, err := store.ParseRecord(value)
			visit(record.Version.Seq())
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r censusRows) AppliedMarkers(ctx context.Context) ([]census.Marker, error) {
	return census.ReadApplied(ctx, r.snap)
}

func (r censusRows) Row(key string) (revision uint64, unixNano int64, err error) {
	record, _, err := store.RowHeader(r.snap, key)
	return record.Version.Seq(), record.UnixNano, err
}

// censusLog is a census.Log.
type censusLog struct {
	counter bulk.Counter
	scope   kv.Scope
}

func (l censusLog) VersionsAfter(ctx context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return l.counter.VersionsIn(ctx, l.scope, revision)
}

func (l censusLog) CountKeys(ctx context.Context) (bulk.KeyCount, error) {
	return l.counter.CountKeys(ctx, l.scope)
}
