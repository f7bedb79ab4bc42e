package runtime_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// A supervisor ends each start after a few commits.
func TestStartsThatAreAllCutShortFinishTheWork(t *testing.T) {
	t.Parallel()
	const validate = "validate: true "
	for name, test := range map[string]struct {
		next  itemRelease
		rows  int
		chunk int
	}{
		"other rules":  {itemRelease{options: validate, edit: [2]string{"n = 2", "n = 2 [deprecated = true]"}}, 400, 2},
		"other limits": {itemRelease{options: validate + "max_value_bytes: 20"}, 100, 2},
		"new indexes": {itemRelease{options: validate + `index: {name: "a" fields: "text"}
			index: {name: "b" fields: ["text", "n"]}
			index: {name: "c" fields: ["n", "text"]} index: {name: "d" fields: ["n", "id"]}`}, 18_000, 20_000},
	} {
		t.Run(name, func(t *testing.T) {
			a, dir, b := newAdoption(t, "CODEC_PROTO", false), t.TempDir(), rig.Backends[1]
			a.fill(test.rows)
			a.log.Set("item.k000001", "\xff")
			a.log.Set("item.z", rig.ItemProto("z", 1, "bad", 0))
			validator := rig.RunOptions{Table: []runtime.TableOption{runtime.WithValidator(ruleInOption{})}}
			itemRelease{options: validate}.start(t, a.codec, b, dir, a.log, validator).End()

			cut := validator
			cut.Prepare = refoldRows(test.chunk)
			cut.BeforeApply = func(n int, _ *store.Batch, _ kv.Cursor) error {
				if n > 3 {
					return errInjected
				}
				return nil
			}
			next := test.next.schema(t, a.codec)
			l, err := rig.TryRun(t, b, dir, a.log, next, cut)
			starts := 1
			for ; errors.Is(err, errInjected) && starts < 100; starts++ {
				l, err = rig.TryRun(t, b, dir, a.log, next, cut)
			}
			if err != nil || starts == 1 {
				t.Fatalf("start %d returns %v; want several, and no error", starts, err)
			}
			want := answersAndEnd(test.next.start(t, a.codec, b, t.TempDir(), a.log, validator))
			if diff := rig.DiffMaps(answersAndEnd(l), want); diff != "" {
				t.Errorf("after %d starts, the node differs from a new one:\n%.2000s", starts, diff)
			}
		})
	}
}

// interrupt starts a release on a store, and ends the start after its first commit of which stop is true.
func (a *adoption) interrupt(r itemRelease, dir string, chunk int, stop func(*store.Batch) bool) {
	a.Helper()
	stopped := false
	o := rig.RunOptions{Prepare: refoldRows(chunk), BeforeApply: func(_ int, b *store.Batch, _ kv.Cursor) error {
		if stopped {
			return errInjected
		}
		stopped = stop(b)
		return nil
	}}
	if _, err := rig.TryRun(a.T, rig.Backends[1], dir, a.log, r.schema(a.T, a.codec), o); !errors.Is(err, errInjected) {
		a.Fatalf("the start returns %v, want it interrupted", err)
	}
}

func savesCheckpoint(b *store.Batch) bool {
	return slices.ContainsFunc(b.Ops, func(op store.Op) bool { return strings.Contains(string(op.Value), `"next":`) })
}

func changesVerdict(b *store.Batch) bool { return len(b.Updates) > 0 }

// wantLikeNew starts a release on a store, and compares its answers with those of a new node.
func (a *adoption) wantLikeNew(r itemRelease, dir string) {
	a.Helper()
	want := answersAndEnd(r.start(a.T, a.codec, rig.Backends[1], a.TempDir(), a.log, rig.RunOptions{}))
	got := answersAndEnd(r.start(a.T, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{}))
	if diff := rig.DiffMaps(got, want); diff != "" {
		a.Errorf("the node differs from a new one:\n%.2000s", diff)
	}
}

// newFilledStore returns a bucket with rows of up to 31 bytes, and a store that has them all.
func newFilledStore(t *testing.T, rows int) (a *adoption, dir string) {
	t.Parallel()
	a, dir = newAdoption(t, "CODEC_PROTO", false), t.TempDir()
	a.fill(rows)
	itemRelease{}.start(t, a.codec, rig.Backends[1], dir, a.log, rig.RunOptions{}).End()
	return a, dir
}

func TestACheckpointOfOtherWorkIsNotResumed(t *testing.T) {
	t.Run("rules", func(t *testing.T) {
		a, dir := newFilledStore(t, 100)
		a.interrupt(itemRelease{options: "max_value_bytes: 64"}, dir, 2, savesCheckpoint)
		a.wantLikeNew(itemRelease{options: "max_value_bytes: 20"}, dir)
	})
	t.Run("indexes", func(t *testing.T) {
		a, dir := newFilledStore(t, 6000)
		const three = `index: {name: "a" fields: "text"} index: {name: "b" fields: ["text", "n"]}
			index: {name: "c" fields: ["n", "text"]}`
		a.interrupt(itemRelease{options: three}, dir, 20_000, savesCheckpoint)
		a.wantLikeNew(itemRelease{options: three + ` index: {name: "d" fields: ["n", "id"]}`}, dir)
	})
}

func TestAnotherReleaseVoidsACheckpoint(t *testing.T) {
	strict := itemRelease{options: "max_value_bytes: 20"}
	// rollBack accepts the rejected rows again, and ends before the start does.
	for name, rollBack := range map[string]func(a *adoption, dir string){
		"of this version": func(a *adoption, dir string) { a.interrupt(itemRelease{}, dir, 2, changesVerdict) },
		"with another name for the table": func(a *adoption, dir string) {
			a.interrupt(itemRelease{edit: [2]string{"message Item", "message Thing"}}, dir, 2, changesVerdict)
		},
		"of a version without checkpoints": func(a *adoption, dir string) {
			s := rig.OpenStore(a.T, rig.Backends[1], dir)
			entry := testkit.Value(a.log.Entry(testkit.Context(a.T), "item.k000001"))
			b := store.Batch{Updates: []kv.Update{entry.Update}, Ops: layout.AppendClear(nil, entry.Key)}
			rejected, _, _ := rowcodec.LoadCounter(s, rowcodec.MetaRejected)
			b.Ops = append(b.Ops, rowcodec.SetCounter(rowcodec.MetaRejected, rejected-1))
			for key := range rig.Dump(a.T, s, store.SpaceMeta) {
				if message, _, _ := store.ParseIndexMark([]byte(key)); message == "item.v1.Item" {
					b.Ops = append(b.Ops, store.Op{Key: []byte(key), Delete: true})
				}
			}
			testkit.Must(a.T, errors.Join(s.Apply(testkit.Context(a.T), &b, s.Cursor()), s.Close()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, dir := newFilledStore(t, 20)
			a.interrupt(strict, dir, 2, savesCheckpoint)
			rollBack(a, dir)
			a.wantLikeNew(strict, dir)
		})
	}
}

func TestAChangedVerdictVoidsTheCheckpointsOfTheLastRelease(t *testing.T) {
	a, dir := newFilledStore(t, 20)
	names := []string{
		"index.(checking)item.v1.Item.0000000000000000", "index.(building)item.v1.Item.0000000000000000",
	}
	s := rig.OpenStore(t, rig.Backends[1], dir)
	b := store.Batch{Ops: []store.Op{
		layout.Checkpoint{Next: []byte("d")}.Op(names[0]), layout.Checkpoint{Next: []byte("d")}.Op(names[1]),
	}}
	testkit.Must(t, errors.Join(s.Apply(testkit.Context(t), &b, s.Cursor()), s.Close()))
	a.interrupt(itemRelease{options: "max_value_bytes: 20"}, dir, 2, changesVerdict)
	s = rig.OpenStore(t, rig.Backends[1], dir)
	defer s.Close()
	for _, name := range names {
		if text, err := store.Meta(s, name); text != nil || err != nil {
			t.Errorf("%s is %s, %v; want it removed", name, text, err)
		}
	}
}
