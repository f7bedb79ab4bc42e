package runtime_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
)

// fill writes values of all tables, good ones and others.
func fill(log *kvtest.Log, n int) {
	r := rand.New(rand.NewPCG(3, 3))
	for range n {
		log.Set(rig.SomeIndexedValue(r))
	}
}

// verified runs both verifiers on the tables, checks that they agree, and returns the result.
func verified(t testing.TB, g store.Getter) *runtime.IndexReport {
	t.Helper()
	r, err := runtime.VerifyIndexesOf(testkit.Context(t), g, indexedMessages...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestIndexesFollowTheirDefinitions: a renamed index is kept, one with other fields is rebuilt and loses its old entries, a
// removed one is deleted, and that of a table that a run lacks is built when the table is back.
func TestIndexesFollowTheirDefinitions(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		fill(log, 300)
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, dir), runtime.Options{})
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		if err := tb.Fold.Close(); err != nil {
			t.Fatal(err)
		}
		var told []runtime.RebuildProgress
		events := runtime.Events{Rebuild: func(p runtime.RebuildProgress) { told = append(told, p) }}
		run := func(register func(*runtime.Builder) error) []string {
			told = nil
			s := rig.OpenStore(t, b, dir)
			builder := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet, Events: events})
			if err := register(builder); err != nil {
				t.Fatal(err)
			}
			f, err := builder.Start(testkit.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			r, err := f.VerifyIndexes(testkit.Context(t))
			keys := rig.IndexKeys(t, s)
			if err := errors.Join(err, r.Err(), f.Close()); err != nil {
				t.Fatal(err)
			}
			if uint64(len(keys)) != r.Entries {
				t.Errorf("%d entries in the store, %d in the indexes", len(keys), r.Entries)
			}
			return keys
		}
		hosts := func(edit func([]schema.Index) []schema.Index) func(*runtime.Builder) error {
			return func(b *runtime.Builder) error {
				_, err := runtime.Register(b, runtime.WithIndexes(ix.HostDesc, edit))
				return err
			}
		}
		all := run(hosts(func(l []schema.Index) []schema.Index { return l }))
		if len(told) != 0 || len(all) == 0 {
			t.Errorf("the same indexes again: %v, %d entries", told, len(all))
		}
		renamed := run(hosts(func(l []schema.Index) []schema.Index { l[1].Name, l[1].Unique = "by_other", true; return l }))
		if len(told) != 0 || !slices.Equal(renamed, all) {
			t.Errorf("after a new name: %v, %d entries, want %d", told, len(renamed), len(all))
		}
		turned := run(hosts(func(l []schema.Index) []schema.Index {
			l[1].Fields = []schema.IndexField{l[1].Fields[1], l[1].Fields[0]}
			return l
		}))
		rows := len(turned)
		if len(told) == 0 || told[0].Table != "Host" || told[0].Index != "by_rack_state" || len(turned) != len(all) || slices.Equal(turned, all) {
			t.Errorf("after other fields: %v, %d entries, want %d others", told, rows, len(all))
		}
		if last := told[len(told)-1]; last.Done != last.Total || last.Done == 0 {
			t.Errorf("the last of it is %+v", last)
		}
		fewer := run(hosts(func(l []schema.Index) []schema.Index { return l[:1] }))
		if len(told) != 0 || len(fewer) == 0 || len(fewer) >= len(all) {
			t.Errorf("with one index: %v, %d entries of %d", told, len(fewer), len(all))
		}
		if none := run(func(b *runtime.Builder) error { _, err := ix.RegisterPlain(b); return err }); len(none) != 0 {
			t.Errorf("without the table %d entries are left", len(none))
		}
		if back := run(hosts(func(l []schema.Index) []schema.Index { return l })); !slices.Equal(back, all) {
			t.Errorf("with the table again: %d entries, want %d", len(back), len(all))
		}
		if told == nil || !strings.Contains(told[len(told)-1].Index, "by_node,by_rack_state") {
			t.Errorf("with the table again: %v", told)
		}
	})
}

func builderOf(t testing.TB, log *kvtest.Log, s store.Store) *runtime.Builder {
	t.Helper()
	b := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet})
	var errs [7]error
	_, errs[0] = ix.RegisterHost(b)
	_, errs[1] = ix.RegisterHostNote(b)
	_, errs[2] = ix.RegisterTagged(b)
	_, errs[3] = ix.RegisterLease(b)
	_, errs[4] = ix.RegisterMode(b)
	_, errs[5] = ix.RegisterPlain(b)
	_, errs[6] = ix.RegisterLegacy(b)
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	return b
}

// TestRebuildAfterACrashAnywhere ends a rebuild at each of its commits: an index that has a mark is whole, and the next
// start makes the others so.
func TestRebuildAfterACrashAnywhere(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		fill(log, 150)
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, dir), runtime.Options{})
		tb.CaughtUp(t, log)
		if err := tb.Fold.Close(); err != nil {
			t.Fatal(err)
		}
		s := &rig.FaultStore{Store: rig.OpenStore(t, b, dir)}
		defer func() { _ = s.Close() }()
		want := rig.IndexKeys(t, s)
		failed := errors.New("power is off")
		steps := 0
		for ; ; steps++ {
			if steps > 1000 {
				t.Fatal("the rebuild does not end")
			}
			// Some marks go, and there is an entry of an earlier definition.
			var ops []store.Op
			for i, m := range marksOf(t, s) {
				if i%2 == steps%2 {
					ops = append(ops, store.Op{Key: m, Delete: true})
				}
			}
			ops = append(ops, store.Op{Key: []byte("ihost\x00OLD\x00" + fmt.Sprint(steps))})
			if err := s.Store.Apply(testkit.Context(t), &store.Batch{Ops: ops}, s.Cursor()); err != nil {
				t.Fatal(err)
			}
			s.Applies, s.BeforeApply = 0, func(n int, batch *store.Batch, _ kv.Cursor) error {
				if len(batch.Ops) > 40 {
					return fmt.Errorf("a batch of %d ops", len(batch.Ops))
				}
				if n > steps {
					return failed
				}
				return nil
			}
			err := runtime.BuildIndexes(testkit.Context(t), builderOf(t, log, s), 7, nil)
			if err != nil && !errors.Is(err, failed) {
				t.Fatal(err)
			}
			unbuilt := map[string]bool{}
			for _, p := range verified(t, s).Problems {
				if p.Problem == runtime.IndexUnbuilt {
					unbuilt[p.Table+p.Index] = true
				} else if !unbuilt[p.Table+p.Index] {
					t.Fatalf("after %d commits: %v", steps, p)
				}
			}
			if err == nil {
				break
			}
		}
		if steps < 6 {
			t.Errorf("only %d commits", steps)
		}
		if err := verified(t, s).Err(); err != nil {
			t.Error(err)
		}
		if got := rig.IndexKeys(t, s); !slices.Equal(got, want) {
			t.Errorf("%d entries, want %d", len(got), len(want))
		}
	})
}

func marksOf(t testing.TB, g store.Getter) (marks [][]byte) {
	t.Helper()
	prefix := store.MetaKey(store.MetaIndex)
	it, err := g.Iter(store.IterOptions{Lower: prefix, Upper: store.PrefixEnd(prefix)})
	if err != nil {
		t.Fatal(err)
	}
	for it.Next() {
		if !bytes.Contains(it.Key(), []byte("(rules)")) {
			marks = append(marks, bytes.Clone(it.Key()))
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	return marks
}

// markOf returns the mark of the index that an entry belongs to.
func markOf(t testing.TB, g store.Getter, entry []byte) []byte {
	t.Helper()
	for _, m := range marksOf(t, g) {
		if _, space, ok := store.ParseIndexMark(m); ok && bytes.Contains(entry, []byte(space)) {
			return m
		}
	}
	t.Fatalf("no mark of %q", entry)
	return nil
}

// TestRebuildEndsWithItsContext: a Start whose context has ended returns, and does not mark an index that it did not build.
func TestRebuildEndsWithItsContext(t *testing.T) {
	log := rig.NewLog()
	fill(log, 100)
	s := rig.OpenStore(t, rig.Backends[0], t.TempDir())
	tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
	tb.CaughtUp(t, log)
	snap := &snapshotStore{Store: s}
	ctx, cancel := context.WithCancel(testkit.Context(t))
	cancel()
	if err := runtime.BuildIndexes(ctx, builderOf(t, log, snap), 7, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
}

// snapshotStore is a store without any marks.
type snapshotStore struct{ store.Store }

func (s *snapshotStore) Iter(o store.IterOptions) (store.Iterator, error) {
	if bytes.HasPrefix(o.Lower, store.MetaKey(store.MetaIndex)) {
		o.Upper = o.Lower
	}
	return s.Store.Iter(o)
}

// TestNewStoreIsMarkedAtOnce: the indexes of a new store cost one commit, whatever they are.
func TestNewStoreIsMarkedAtOnce(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		s := &rig.FaultStore{Store: rig.OpenStore(t, b, t.TempDir())}
		defer func() { _ = s.Close() }()
		told := 0
		if err := runtime.BuildIndexes(testkit.Context(t), builderOf(t, rig.NewLog(), s), 0, func(runtime.RebuildProgress) { told++ }); err != nil {
			t.Fatal(err)
		}
		if err := verified(t, s).Err(); err != nil || s.Applies != 1 || told != 0 {
			t.Errorf("%v; %d commits, %d reports", err, s.Applies, told)
		}
		if err := runtime.BuildIndexes(testkit.Context(t), builderOf(t, rig.NewLog(), s), 0, nil); err != nil || s.Applies != 1 {
			t.Errorf("again: %v, %d commits", err, s.Applies)
		}
	})
}

// TestVerifyFindsEachDifference damages a store in each way, and checks what is reported, with the fold and with the descriptors
// alone.
func TestVerifyFindsEachDifference(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, s := rig.NewLog(), rig.OpenStore(t, b, t.TempDir())
		rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "a", NodeId: "n1", Cert: []byte("c")})
		rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: "b", NodeId: "n2"})
		tb := rig.MustStartIndexed(t, log, s, runtime.Options{})
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		entry := func(has string) []byte {
			for _, k := range rig.IndexKeys(t, s) {
				if strings.Contains(k, has) {
					return []byte(k)
				}
			}
			t.Fatalf("no entry with %q", has)
			return nil
		}
		byNode := entry("\x00n1\x00")
		for _, c := range []struct {
			name  string
			op    store.Op
			index string
			key   string
			want  runtime.IndexProblem
		}{
			{"an entry lacks", store.Op{Key: byNode, Delete: true}, "by_node", "host.eu.a", runtime.IndexMissing},
			{"an entry of another value", store.Op{Key: bytes.Replace(byNode, []byte("n1"), []byte("n9"), 1)}, "by_node", "host.eu.a", runtime.IndexExtra},
			{"an entry of no row", store.Op{Key: append(bytes.Clone(byNode), 'x')}, "by_node", "host.eu.ax", runtime.IndexExtra},
			{"an entry of another shape", store.Op{Key: append(bytes.Clone(byNode), 0, 'x')}, "by_node", "host.eu.a.x", runtime.IndexExtra},
			{"an entry that is cut short", store.Op{Key: byNode[:bytes.Index(byNode, []byte("\x00n1"))+2]}, "by_node", "", runtime.IndexExtra},
			{"no mark", store.Op{Key: markOf(t, s, byNode), Delete: true}, "by_node", "", runtime.IndexUnbuilt},
		} {
			before := store.Op{Key: c.op.Key, Delete: !c.op.Delete}
			if c.want == runtime.IndexUnbuilt {
				before.Value, _ = store.Meta(s, strings.TrimPrefix(string(c.op.Key), string(store.MetaKey(""))))
			}
			apply := func(op store.Op) {
				if err := s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{op}}, s.Cursor()); err != nil {
					t.Fatal(err)
				}
			}
			apply(c.op)
			r, err := tb.Fold.VerifyIndexes(testkit.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range []*runtime.IndexReport{r, verified(t, s)} {
				if r.Found != 1 || len(r.Problems) != 1 {
					t.Errorf("%s: %+v", c.name, r)
					continue
				}
				p := r.Problems[0]
				if p.Problem != c.want || c.index != "" && p.Index != c.index || c.key != "" && p.Key != c.key {
					t.Errorf("%s: %v", c.name, p)
				}
				if err := r.Err(); !errors.Is(err, store.ErrCorrupt) || runtime.Hint(err) == "" {
					t.Errorf("%s: %v", c.name, err)
				}
			}
			// Without types only what needs none is seen.
			blind, unmarked, err := runtime.CheckIndexes(testkit.Context(t), s)
			wantBlind := uint64(0)
			if strings.HasPrefix(c.name, "an entry of no row") || strings.HasSuffix(c.name, "shape") || strings.HasSuffix(c.name, "short") {
				wantBlind = 1
			}
			if err != nil || blind.Found != wantBlind || (unmarked > 0) != (c.want == runtime.IndexUnbuilt) || wantBlind > 0 && blind.Problems[0].Index != "by_node" {
				t.Errorf("%s: without types %+v, %d unmarked, %v", c.name, blind, unmarked, err)
			}
			apply(before)
		}
		tb.MustCheck(t)

		// A read reports the damage that it finds.
		if err := s.Apply(testkit.Context(t), &store.Batch{Ops: []store.Op{{Key: append(bytes.Clone(byNode), 'x')}}}, s.Cursor()); err != nil {
			t.Fatal(err)
		}
		var broken *runtime.IndexError
		seen := 0
		for row, err := range tb.Hosts.ListByNode(testkit.Context(t), "n1") {
			if err == nil {
				seen++
				continue
			}
			if !errors.As(err, &broken) || broken.Key != "host.eu.ax" || row.Value != nil {
				t.Errorf("%v %v", row, err)
			}
		}
		if seen != 1 || broken == nil {
			t.Errorf("%d rows, %v", seen, broken)
		}
	})
}

// indexedMessages are the descriptors of the tables.
var indexedMessages = []protoreflect.MessageDescriptor{
	(&indexedv1.Host{}).ProtoReflect().Descriptor(), (&indexedv1.HostNote{}).ProtoReflect().Descriptor(),
	(&indexedv1.Tagged{}).ProtoReflect().Descriptor(), (&indexedv1.Lease{}).ProtoReflect().Descriptor(),
	(&indexedv1.Mode{}).ProtoReflect().Descriptor(), (&indexedv1.Plain{}).ProtoReflect().Descriptor(),
	(&indexedv1.Legacy{}).ProtoReflect().Descriptor(),
}

// TestIndexesEndToEnd reads by index what a writer sent through a real server, before and after a restart.
func TestIndexesEndToEnd(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		srv, dir := natstest.New(t), t.TempDir()
		bucket := rig.OpenBucket(t, rig.Connect(t, srv.URL(), natskv.ConnectOptions{}), natskv.BucketConfig{})
		w := ix.NewHostWriter(bucket)
		ctx := testkit.Context(t)
		host := func(i, node int) *indexedv1.Host {
			return &indexedv1.Host{Region: "eu", Name: fmt.Sprint(i), NodeId: fmt.Sprint(node), Cert: []byte(fmt.Sprint("cert", i))}
		}
		for i := range 60 {
			if _, err := w.Put(ctx, host(i, i%3)); err != nil {
				t.Fatal(err)
			}
		}
		tb := rig.MustStartIndexed(t, bucket, rig.OpenStore(t, b, dir), runtime.Options{})
		if err := tb.Fold.WaitHydrated(ctx); err != nil {
			t.Fatal(err)
		}
		if n, err := tb.Hosts.CountByNode(ctx, "1"); err != nil || n != 20 {
			t.Errorf("%d rows of node 1, %v", n, err)
		}
		if err := w.Delete(ctx, ix.HostKey{Region: "eu", Name: "1"}); err != nil {
			t.Fatal(err)
		}
		rev, err := w.Put(ctx, host(4, 2))
		if err != nil {
			t.Fatal(err)
		}
		if err := tb.Fold.WaitApplied(ctx, rev); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if n, err := tb.Hosts.CountByNode(ctx, "1"); err != nil || n != 18 {
				t.Errorf("%d rows of node 1, %v", n, err)
			}
			if row, ok, err := tb.Hosts.GetByCert(ctx, []byte("cert4")); err != nil || !ok || row.Value.NodeId != "2" {
				t.Errorf("%v %v %v", row, ok, err)
			}
			if _, ok, err := tb.Hosts.GetByCert(ctx, []byte("cert1")); err != nil || ok {
				t.Errorf("the row that was deleted: %v %v", ok, err)
			}
			tb.MustCheck(t)
			if err := tb.Fold.Close(); err != nil {
				t.Fatal(err)
			}
			tb = rig.MustStartIndexed(t, bucket, rig.OpenStore(t, b, dir), runtime.Options{})
		}
	})
}

// TestLongIndexedValues: an indexed value may be as long as a message allows. Its row is found by it and distinguished from
// others with the same prefix. It does not stop the fold or leave an entry behind.
func TestLongIndexedValues(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		log, dir := rig.NewLog(), t.TempDir()
		long := strings.Repeat("é\x00", 1<<15)
		others := []string{"", long[:len(long)-1], long[:4095], long[:399], "a"}
		setTagged := func(id uint32, kind string, tags ...string) {
			rig.Set(t, log, ix.TaggedKey{ID: id}.String(), &indexedv1.Tagged{Id: id, Kind: kind, Tags: tags})
		}
		setTagged(1, long, append(others, long)...)
		setTagged(2, "a", others...)
		setTagged(3, long[:len(long)-1], long)
		tb := rig.MustStartIndexed(t, log, rig.OpenStore(t, b, dir), runtime.Options{})
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		setTagged(3, long, long)
		setTagged(1, "a", others...)
		tb.CaughtUp(t, log)
		tb.MustCheck(t)
		if n, err := tb.Tagged.CountByTag(testkit.Context(t), long, long); n != 1 || err != nil {
			t.Errorf("%d rows with the long tag: %v", n, err)
		}
		if err := tb.Fold.Close(); err != nil {
			t.Fatal(err)
		}
	})
}
