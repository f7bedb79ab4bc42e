package projections

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/fold/projection"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// world is a simulated stream, and the test that uses it.
type world struct {
	*testing.T
	ctx context.Context
	// call, if set, may fail a call or a read before any of its records. answer, if set, handles an append in place of land.
	call   func() error
	answer func(land func() protocol.DecideAnswer) protocol.DecideAnswer

	mu      sync.Mutex
	created time.Time
	first   uint64
	records []kv.Update
	clock   int64
	grown   chan struct{}
}

func inWorld(t *testing.T, f func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		f(&world{T: t, ctx: ctx, created: time.Now(), grown: make(chan struct{}), call: func() error { return nil }})
	})
}

func (w *world) Name() string { return "nova://test/tally" }

func (w *world) Close() {}

func (w *world) Codec() (*rowcodec.Stream, error) {
	return rowcodec.CompileStream(new(pb.Change).ProtoReflect().Type())
}

func (w *world) state() (first uint64, records []kv.Update, grown chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.first, w.records, w.grown
}

func (w *world) tail() uint64 { _, records, _ := w.state(); return uint64(len(records)) }

func (w *world) Tail(context.Context) (uint64, error) { return w.tail(), w.call() }

func (w *world) Info(context.Context) (kv.LogInfo, error) {
	first, records, _ := w.state()
	trimmed := kv.Retention{EvictsCurrentValues: first > 0, First: first + 1}
	return kv.LogInfo{Created: w.created, First: first + 1, Last: uint64(len(records)), Retention: trimmed}, w.call()
}

func (w *world) Read(ctx context.Context, after uint64, follow bool, f func(kv.Update)) error {
	for {
		err := cmp.Or(ctx.Err(), w.call())
		switch first, records, grown := w.state(); {
		case err != nil:
			return err
		case after < first:
			return &projection.Trimmed{Last: kv.Sample{Revision: first, UnixNano: records[first-1].UnixNano}, Err: errors.New("trimmed")}
		case after < uint64(len(records)):
			f(records[after])
			after++
		case follow:
			select {
			case <-grown:
				time.Sleep(time.Millisecond) // so that the rows lag
			case <-ctx.Done():
			}
		}
		if !follow {
			return nil
		}
	}
}

func (w *world) Append(_ context.Context, match uint64, id string, bodies [][]byte) (protocol.DecideAnswer, uint64, error) {
	land := func() protocol.DecideAnswer { return w.land(match, id, bodies...) }
	var a protocol.DecideAnswer
	if w.answer != nil {
		a = w.answer(land)
	} else {
		a = land()
	}
	if a == protocol.DecideAppended {
		return a, 0, nil
	}
	return a, w.tail(), fmt.Errorf("answer %d", a)
}

func (w *world) land(match uint64, id string, bodies ...[]byte) protocol.DecideAnswer {
	w.mu.Lock()
	defer w.mu.Unlock()
	if match != uint64(len(w.records)) {
		return protocol.DecideMissed
	}
	headers := string(projection.AppendHeader(nil, projection.DecisionHeader, []byte(id)))
	for i, body := range bodies {
		w.clock += 1e6
		w.records = append(w.records, kv.Update{Key: headers, Value: body, Version: kv.Revision(match + uint64(i) + 1), UnixNano: w.clock, Op: kv.OpPut})
	}
	close(w.grown)
	w.grown = make(chan struct{})
	return protocol.DecideAppended
}

func (w *world) add(c *pb.Change) { w.land(w.tail(), "other", testkit.Value(proto.Marshal(c))) }

// fill appends random records, of which some can't be decoded.
func (w *world) fill(seed uint64, n int) {
	r := rand.New(rand.NewPCG(seed, 0))
	for range n {
		if r.IntN(15) == 0 {
			w.land(w.tail(), "other", []byte{0xff})
			continue
		}
		w.add(&pb.Change{
			Group: fmt.Sprint("g", r.IntN(3)), Name: strings.Repeat("n", 1+r.IntN(5)*20), Delta: r.Int64N(9), Merge: r.IntN(6) == 0, Refuse: r.IntN(6) == 0,
		})
	}
}

type applyFunc = func(*tf.TallyTx, tf.TallyRecord) error

// applyOf returns an apply. Version "2" differs in the rows that it keeps, their values and the records that it rejects.
func applyOf(version string) applyFunc {
	return func(tx *tf.TallyTx, r tf.TallyRecord) error {
		c := edit(version, r.Value)
		old, _, _ := tx.Counter.Get(tf.CounterKey{Group: c.Group, Name: c.Name}) // ignoring the error must do no harm
		row := &pb.Counter{Group: c.Group, Name: c.Name, Total: old.GetTotal() + c.Delta, Merged: map[string]int64{}}
		testkit.Check(tx.Counter.Put(row))
		if c.Merge {
			row.Total = 0
			for other, err := range tx.Counter.List(tf.CounterByGroup(c.Group)) {
				testkit.Check(err)
				row.Total += other.Value.Total
				row.Merged[other.Key.Name] = row.Total // depends on the order
				testkit.Check(tx.Counter.Delete(other.Key))
			}
			testkit.Check(tx.Counter.Put(row))
		}
		if c.Refuse {
			return fmt.Errorf("wrapped: %w", runtime.RejectRecord(errors.New("refused")))
		}
		return nil
	}
}

func edit(version string, c *pb.Change) *pb.Change {
	if version == "2" && c.Group != "g0" {
		c.Group, c.Delta, c.Refuse = "g1", c.Delta*10, c.Delta%4 == 0
	}
	return c
}

// truth computes the totals at a cursor and the revisions that are set aside, without the code under test.
func (w *world) truth(version string, cursor uint64) (totals map[tf.CounterKey]int64, aside []uint64) {
	totals = map[tf.CounterKey]int64{}
	_, records, _ := w.state()
	for _, u := range records[:cursor] {
		c := new(pb.Change)
		if proto.Unmarshal(u.Value, c) != nil || edit(version, c).Refuse {
			aside = append(aside, u.Version.Seq())
			continue
		}
		for k, total := range totals {
			if c.Merge && k.Group == c.Group {
				c.Delta += total
				delete(totals, k)
			}
		}
		totals[tf.CounterKey{Group: c.Group, Name: c.Name}] += c.Delta
	}
	return totals, aside
}

func (w *world) open(dir string) store.Store {
	return testkit.Value(logstore.Open(filepath.Join(dir, "store"), logstore.Options{Durability: logstore.None}))
}

// project does what tf.ProjectTally does, for the simulated stream.
func (w *world) project(s store.Store, apply applyFunc, o runtime.ProjectionOptions) (*tf.TallyProjection, error) {
	o.Logger = slog.New(slog.DiscardHandler)
	o.Tables = append(o.Tables, runtime.ForTable(tf.CounterDesc, runtime.Resident()))
	b := runtime.NewProjectionBuilder(w, s, o)
	view := tf.TallyView{Counter: tf.CounterTable{Table: runtime.ProjectedTable(b, tf.CounterDesc)}}
	p, err := runtime.Project(w.ctx, b, apply, func(t *runtime.Tx) *tf.TallyTx { return &tf.TallyTx{Counter: runtime.InTx(t, tf.CounterDesc)} })
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	w.Cleanup(func() { testkit.Check(p.Close()) })
	return &tf.TallyProjection{Projection: p, TallyView: view}, nil
}

func options(version string, batch int) runtime.ProjectionOptions {
	return runtime.ProjectionOptions{Version: version, Batch: runtime.BatchOptions{Max: batch}}
}

// live returns a projection that has caught up, and checks it.
func (w *world) live(dir string, o runtime.ProjectionOptions) *tf.TallyProjection {
	w.Helper()
	p := testkit.Value(w.project(w.open(dir), applyOf(o.Version), o))
	w.verify(p, o.Version)
	return p
}

// export writes the stream as it is into the artifacts of a source.
func (w *world) export(to *artifact.LocalSource, version string) {
	p := w.live(w.TempDir(), options(version, 0))
	testkit.Value(p.Export(w.ctx, filepath.Join(to.Dir, fmt.Sprint(version, "-", w.tail()))))
	testkit.Check(p.Close())
}

func (w *world) source() *artifact.LocalSource {
	return &artifact.LocalSource{Dir: w.TempDir(), Scratch: w.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{logstore.Kind()}}}
}

// served returns the version whose rows p serves, or "" if they are of none.
func (w *world) served(p *tf.TallyProjection) string {
	snap := testkit.Value(p.Snapshot())
	defer func() { testkit.Check(snap.Close()) }()
	got := map[tf.CounterKey]int64{}
	for row, err := range p.At(snap).Counter.List(w.ctx, tf.CounterAll()) {
		testkit.Check(err)
		got[row.Key] = row.Value.Total
	}
	testkit.Check(testkit.Value(p.VerifyIndexes(w.ctx)).Err())
	for _, version := range []string{"1", "2"} {
		if want, _ := w.truth(version, snap.Cursor().Revision()); maps.Equal(got, want) {
			return version
		}
	}
	return ""
}

// verify waits for the tail, and compares all kinds of reads with the truth.
func (w *world) verify(p *tf.TallyProjection, version string) {
	w.Helper()
	testkit.Check(p.WaitHydrated(w.ctx))
	testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(w.tail())))
	totals, aside := w.truth(version, w.tail())
	if got, n := w.served(p), testkit.Value(p.Counter.Count(w.ctx, tf.CounterAll())); got != version || n != uint64(len(totals)) {
		w.Errorf("%d rows of version %q, want %d of %q", n, got, len(totals), version)
	}
	for k, total := range totals {
		if row, ok := p.Counter.Peek(k); !ok || row.Total != total {
			w.Errorf("Peek(%v) = %v, want %d", k, row, total)
		}
	}
	var got []uint64
	for rej, err := range p.Rejected(w.ctx) {
		got = append(got, testkit.Value(rej, err).Revision)
	}
	if fmt.Sprint(got) != fmt.Sprint(aside) {
		w.Errorf("set aside %v, want %v", got, aside)
	}
	if s := p.Status(); s.Owed != "" {
		w.Errorf("pending audit %q", s.Owed)
	}
}

// stopped waits until p has stopped, and returns why.
func (w *world) stopped(p *tf.TallyProjection) error {
	select {
	case <-p.Done():
	case <-w.ctx.Done():
		w.Fatalf("still running: %+v", p.Status())
	}
	return p.Err()
}
