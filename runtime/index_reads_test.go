package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
)

func TestIndexListsTakeKeysFromMessages(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		const rows = 100
		log := rig.NewLog()
		for i := range rows {
			rig.SetHost(t, log, &indexedv1.Host{Region: "e.u", Name: fmt.Sprint("é ", i), NodeId: "n"})
		}
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, t.TempDir()), runtime.Options{})
		tb.CaughtUp(t, log)
		log.Set(ix.HostKey{Region: "e.u", Name: "é 0"}.String(), "\xff") // its last good value is listed
		tb.CaughtUp(t, log)
		list := func() (lines []string, allocs float64) {
			seq := tb.Hosts.ListByNode(t.Context(), "n")
			for _, row := range rig.Collect(t, seq) {
				lines = append(lines, fmt.Sprint(row.Key, row.Value.Name))
			}
			return lines, testing.AllocsPerRun(20, func() { rig.Collect(t, seq) })
		}
		got, taking := list()
		runtime.ParseListedKeys(tb.Hosts.Table)
		want, parsing := list()
		if !slices.Equal(got, want) || len(want) != rows {
			t.Errorf("got %q, want %d rows as in %q", got, rows, want)
		}
		if taking > parsing-rows/2 {
			t.Errorf("%d rows take %v allocations, want far fewer than the %v with parsed keys", rows, taking, parsing)
		}
	})
}

// TestIndexReads: errors are reported, and nothing is left open.
func TestIndexReads(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, s := rig.NewLog(), rig.OpenStore(t, b, t.TempDir())
		for i := range 20 {
			rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: "n", Cert: []byte("same")})
		}
		early, err := runtime.Register(runtime.NewBuilder(log, s, runtime.Options{}), ix.HostDesc)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := (ix.HostTable{Table: early}).GetByCert(testkit.Context(t), nil); !errors.Is(err, runtime.ErrNotStarted) {
			t.Errorf("before Start: %v", err)
		}
		tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
		tb.CaughtUp(t, log)
		ctx := testkit.Context(t)
		if _, err := runtime.CountIndex(ctx, tb.Hosts.Table, "by_nothing", runtime.NewIndexKey(nil, nil)); err == nil || !strings.Contains(err.Error(), `"by_nothing"`) {
			t.Errorf("no such index: %v", err)
		}
		if _, err := runtime.CountIndex(ctx, tb.Plain.Table, "by_node", runtime.NewIndexKey(nil, nil)); err == nil {
			t.Error("a table without indexes has one")
		}
		for _, err := range tb.Hosts.ListBySeen(ctx, runtime.Time{}, runtime.Span{Nanos: -1}) {
			var rej *runtime.Rejection
			if !errors.As(err, &rej) || rej.Field != "drain" {
				t.Errorf("no length of time: %v", err)
			}
		}
		var not *runtime.NotUniqueError
		if _, ok, err := tb.Hosts.GetByCert(ctx, []byte("same")); ok || !errors.As(err, &not) || len(not.Keys) != runtime.MaxNotUniqueKeys || !not.More || runtime.Hint(err) == "" {
			t.Errorf("%v %v", ok, err)
		}
		over, cancel := context.WithCancel(ctx)
		defer cancel()
		n := 0
		for _, err := range tb.Hosts.ListByNode(over, "n") {
			if n++; n == 3 {
				cancel()
			}
			if n == 4 && !errors.Is(err, context.Canceled) || n > 4 || n < 4 && err != nil {
				t.Errorf("row %d: %v", n, err)
			}
		}
		if _, err := tb.Hosts.CountByNode(over, "n"); !errors.Is(err, context.Canceled) || n != 4 {
			t.Errorf("%d rows, then %v", n, err)
		}
		snap, err := tb.Fold.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		seq := tb.Hosts.ListByNode(ctx, "n")
		for range 2 { // each range opens the watch again
			for _, err := range seq {
				if err != nil {
					t.Error(err)
				}
				break
			}
		}
		for i := range 19 {
			rig.Set(t, log, ix.HostKey{Region: "eu", Name: fmt.Sprint(i)}.String(), &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i)})
		}
		tb.CaughtUp(t, log)
		if row, ok, err := tb.Hosts.GetByCert(ctx, []byte("same")); err != nil || !ok || row.Key.Name != "19" {
			t.Errorf("%v %v %v", row, ok, err)
		}
		was := tb.Hosts.At(snap)
		if n, err := was.CountByNode(ctx, "n"); err != nil || n != 20 {
			t.Errorf("the snapshot has %d, %v", n, err)
		}
		if rows := rig.Collect(t, was.ListByNode(ctx, "n", runtime.Limit(5), runtime.Reverse())); len(rows) != 5 || rows[0].Key.Name != "9" {
			t.Errorf("the snapshot lists %v", rows)
		}
		if err := errors.Join(snap.Close(), tb.Fold.Close()); err != nil {
			t.Error(err)
		}
	})
}

// TestIndexesGoWithTheStore: an artifact has entries and marks, so that an import builds nothing; one of a fold with
// other indexes is brought up to date when it is opened.
func TestIndexesGoWithTheStore(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		fill(log, 200)
		s := rig.OpenStore(t, b, dir)
		tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
		tb.CaughtUp(t, log)
		out := filepath.Join(dir, "artifact")
		m, err := tb.Fold.Export(testkit.Context(t), out)
		if err != nil {
			t.Fatal(err)
		}
		take := artifact.Options{Kinds: []store.Kind{s.Kind()}, Bucket: "test", Scope: &m.Scope, Log: m.Log.CreatedUnixNano}
		for _, dir := range []string{filepath.Join(dir, "copy"), filepath.Join(dir, "other")} {
			if _, err := artifact.Import(testkit.Context(t), out, dir, take); err != nil {
				t.Fatal(err)
			}
		}
		copied, err := rig.OpenExport(b, filepath.Join(dir, "copy"))
		if err != nil {
			t.Fatal(err)
		}
		if err := verified(t, copied).Err(); err != nil {
			t.Error(err)
		}
		told := 0
		again := rig.MustStartIndexed(t, log, copied, runtime.Options{Events: runtime.Events{Rebuild: func(runtime.RebuildProgress) { told++ }}})
		again.CaughtUp(t, log)
		again.MustCheck(t)
		if told != 0 {
			t.Errorf("the copy's indexes were built %d times", told)
		}
		other, err := rig.OpenExport(b, filepath.Join(dir, "other"))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = other.Close() }()
		builder := runtime.NewBuilder(log, other, runtime.Options{Logger: rig.Quiet})
		_, err = runtime.Register(builder, runtime.WithIndexes(ix.HostDesc, func(l []schema.Index) []schema.Index {
			l[0].Fields = slices.Concat(l[0].Fields, l[2].Fields)
			return l
		}))
		if err := errors.Join(err, runtime.BuildIndexes(testkit.Context(t), builder, 0, func(p runtime.RebuildProgress) { told++ })); err != nil || told != 1 {
			t.Errorf("%v, %d", err, told)
		}
	})
}

// TestIndexReadAllocations: a lookup costs a view, an iterator, the key and the row.
func TestIndexReadAllocations(t *testing.T) {
	for i, budget := range []float64{16, 28} {
		budget *= 1 + poolSlack // under the race detector pools drop items, and Pebble wraps its iterators in checks
		b := rig.Backends[i]
		t.Run(b.Name, func(t *testing.T) {
			log := rig.NewLog()
			for i := range 100 {
				rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: "n", Cert: []byte(fmt.Sprint("cert", i))})
			}
			tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, t.TempDir()), runtime.Options{})
			tb.CaughtUp(t, log)
			ctx, cert := context.Background(), []byte("cert42")
			n := allocs(t, func() error {
				row, ok, err := tb.Hosts.GetByCert(ctx, cert)
				if err == nil && (!ok || row.Key.Name != "42") {
					err = fmt.Errorf("row %v", row)
				}
				return err
			})
			if n > budget {
				t.Errorf("a unique lookup has %v allocations, at most %v", n, budget)
			}
			t.Logf("a unique lookup has %v allocations", n)
		})
	}
}

// askedStore counts the reads of rows.
type askedStore struct {
	store.Store
	asked atomic.Int64
}

func (s *askedStore) Get(key []byte, v *store.Value) (bool, error) {
	if key[0] == byte(store.SpaceData) {
		s.asked.Add(1)
	}
	return s.Store.Get(key, v)
}

// TestNewKeysAreNotRead: a hydrate into an empty store reads no rows for new keys, but one that was interrupted does.
func TestNewKeysAreNotRead(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewHistoryLog(2), t.TempDir()
		for i := range 500 {
			rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: "n"})
		}
		for i := range 10 {
			rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: "m"})
		}
		s := &askedStore{Store: rig.OpenStore(t, b, dir)}
		tb := rig.MustStartIndexed(t, resumeFromStart{log}, s, runtime.Options{Batch: runtime.BatchOptions{Max: 100}})
		tb.CaughtUp(t, log)
		if n := s.asked.Load(); n > 40 {
			t.Errorf("%d rows were read", n)
		}
		tb.MustCheck(t)
		if err := tb.Fold.Close(); err != nil {
			t.Fatal(err)
		}
		s = &askedStore{Store: rig.OpenStore(t, b, dir)}
		tb = rig.MustStartIndexed(t, log, s, runtime.Options{})
		rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "new", NodeId: "n"})
		tb.CaughtUp(t, log)
		if n := s.asked.Load(); n == 0 {
			t.Error("a store with rows was not asked")
		}
		tb.MustCheck(t)
	})
}

// TestIndexesOfOtherCodecs: JSON, an encoded message where JSON is written, and a raw value have the entries of what
// reads see.
func TestIndexesOfOtherCodecs(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, s, ctx := rig.NewLog(), rig.OpenStore(t, b, t.TempDir()), testkit.Context(t)
		builder := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet})
		docs, err := ix.RegisterDoc(builder)
		if err != nil {
			t.Fatal(err)
		}
		blobs, err := ix.RegisterBlob(builder)
		if err != nil {
			t.Fatal(err)
		}
		f, err := builder.Start(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = f.Close() }()
		if _, err := ix.NewDocWriter(log).Put(ctx, &indexedv1.Doc{Id: "json", Owner: "me"}); err != nil {
			t.Fatal(err)
		}
		rig.Set(t, log, "record.proto", &indexedv1.Doc{Id: "proto", Owner: "me", Size: new(int64)})
		log.Set("record.bad", "{")
		rev, err := ix.NewBlobWriter(log).PutAt(ctx, ix.BlobKey{ID: "a"}, &indexedv1.Blob{Text: "hello"})
		if err != nil {
			t.Fatal(err)
		}
		if err := f.WaitApplied(ctx, rev); err != nil {
			t.Fatal(err)
		}
		var ids []string
		for _, row := range rig.Collect(t, docs.ListByOwner(ctx, "me")) {
			ids = append(ids, row.Value.Id)
		}
		if n, err := docs.CountBySize(ctx, 0); !slices.Equal(ids, []string{"json", "proto"}) || err != nil || n != 1 {
			t.Errorf("%q, %d, %v", ids, n, err)
		}
		if row, ok, err := blobs.GetByText(ctx, "hello"); err != nil || !ok || row.Key.ID != "a" {
			t.Errorf("%v %v %v", row, ok, err)
		}
		report, err := f.VerifyIndexes(ctx)
		if err := errors.Join(err, report.Err()); err != nil || report.Rows != 3 {
			t.Errorf("%+v %v", report, err)
		}
		dynamic, err := runtime.VerifyIndexesOf(ctx, s, (&indexedv1.Doc{}).ProtoReflect().Descriptor(), (&indexedv1.Blob{}).ProtoReflect().Descriptor())
		if err := errors.Join(err, dynamic.Err()); err != nil || dynamic.Entries != report.Entries || dynamic.Rows != 3 {
			t.Errorf("%+v %v", dynamic, err)
		}
	})
}

// TestPanicInAReadersLoop: a panic in the loop over rows, which an HTTP server recovers, leaves nothing of the store open.
func TestPanicInAReadersLoop(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log := rig.NewLog()
		rig.SetHost(t, log, &indexedv1.Host{Region: "r", Name: "a", NodeId: "n1"})
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, t.TempDir()), runtime.Options{})
		tb.CaughtUp(t, log)
		ctx := testkit.Context(t)
		for name, read := range map[string]func(){
			"index": func() {
				for range tb.Hosts.ListByNode(ctx, "n1") {
					panic("stop")
				}
			},
			"scan": func() {
				for range tb.Hosts.List(ctx, ix.HostAll()) {
					panic("stop")
				}
			},
		} {
			func() {
				defer func() {
					if recover() != "stop" {
						t.Errorf("%s: no panic", name)
					}
				}()
				read()
			}()
		}
		if err := tb.Fold.Close(); err != nil {
			t.Error(err)
		}
	})
}
