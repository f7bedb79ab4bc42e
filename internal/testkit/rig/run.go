package rig

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// NoBad is a validator that refuses one text.
type NoBad struct{}

func (NoBad) Validate(m proto.Message) error {
	if m.(*Item).Get("text").String() == "bad" {
		return errors.New("the text is bad")
	}
	return nil
}

// FoldRun is one run of a fold over the table's store.
type FoldRun struct {
	T      testing.TB
	Fold   *runtime.Fold
	Store  store.Store
	Table  *runtime.Table[ItemKey, *Item]
	Schema *ItemSchema
	log    *kvtest.Log
}

// RunOptions configures a run. The zero value is an ordinary one.
type RunOptions struct {
	Events      runtime.Events
	Repair      runtime.RepairOptions
	Journal     runtime.JournalOptions
	Prepare     func(*runtime.Builder)                         // before the table is registered
	BeforeApply func(n int, b *store.Batch, c kv.Cursor) error // before each apply within Start
	Table       []runtime.TableOption
	Under       *store.Store // gets the store below
}

// TryRun opens the store in dir with one version of the table, or without the table if that is nil.
func TryRun(t testing.TB, b Backend, dir string, log *kvtest.Log, s *ItemSchema, o RunOptions) (*FoldRun, error) {
	t.Helper()
	st := store.Store(OpenStore(t, b, dir))
	if o.Under != nil {
		*o.Under = st
	}
	if o.BeforeApply != nil {
		n := 0
		st = &FaultStore{Store: st, BeforeApply: func(_ int, batch *store.Batch, c kv.Cursor) error {
			if slices.ContainsFunc(batch.Ops, func(op store.Op) bool { return string(op.Key) == string(store.MetaKey(store.MetaLog)) }) {
				return nil // what the fold itself commits, of updates
			}
			n++
			return o.BeforeApply(n, batch, c)
		}}
	}
	builder := runtime.NewBuilder(log, st, runtime.Options{Logger: Quiet, Events: o.Events, Repair: o.Repair, Journal: o.Journal})
	if o.Prepare != nil {
		o.Prepare(builder)
	}
	l := &FoldRun{T: t, Store: st, Schema: s, log: log}
	var err error
	if s != nil {
		l.Table, err = s.Register(builder, append([]runtime.TableOption{runtime.WithValidator(NoBad{})}, o.Table...)...)
	}
	if err == nil {
		l.Fold, err = builder.Start(testkit.Context(t))
	}
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	return l, nil
}

// BeginRun is TryRun for a start that must succeed.
func BeginRun(t testing.TB, b Backend, dir string, log *kvtest.Log, s *ItemSchema, o RunOptions) *FoldRun {
	t.Helper()
	l, err := TryRun(t, b, dir, log, s, o)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *FoldRun) CaughtUp() {
	l.T.Helper()
	info, err := l.log.Info(testkit.Context(l.T))
	if err == nil {
		err = l.Fold.WaitApplied(testkit.Context(l.T), runtime.Seq(info.Last))
	}
	if err != nil {
		l.T.Fatal(err)
	}
}

func (l *FoldRun) End() {
	l.T.Helper()
	if err := l.Fold.Close(); err != nil {
		l.T.Fatal(err)
	}
}

// Rows returns the table's rows as text, by id.
func (l *FoldRun) Rows() map[string]string {
	l.T.Helper()
	rows := map[string]string{}
	for _, r := range Collect(l.T, l.Table.List(testkit.Context(l.T), runtime.PrefixOf(ItemKey{}, 1))) {
		text := fmt.Sprintf("%s %s@%d", r.Value.Get("id"), r.Value.Get("text"), r.Rev.Seq())
		if r.Stale != nil {
			text += " stale " + r.Stale.Code.String()
		}
		rows[r.Key.ID] = text
	}
	if n, err := l.Table.Count(testkit.Context(l.T), runtime.PrefixOf(ItemKey{}, 1)); err != nil || n != uint64(len(rows)) {
		l.T.Errorf("%v counts %d rows (%v), and lists %d", l.Schema, n, err, len(rows))
	}
	return rows
}

func SortedRows(rows map[string]string) string {
	return strings.Join(slices.Sorted(maps.Values(rows)), ", ")
}

// Dump returns what a store holds in some spaces, by store key.
func Dump(t testing.TB, s store.Getter, spaces ...store.Space) map[string]string {
	t.Helper()
	out := map[string]string{}
	for _, space := range spaces {
		prefix := []byte{byte(space)}
		it, err := s.Iter(store.IterOptions{Lower: prefix, Upper: store.PrefixEnd(prefix)})
		if err != nil {
			t.Fatal(err)
		}
		for it.Next() {
			v, err := it.Value()
			if err != nil {
				t.Fatal(err)
			}
			out[string(it.Key())] = string(v)
		}
		if err := errors.Join(it.Err(), it.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

func DiffMaps(have, want map[string]string) string {
	var b strings.Builder
	all := maps.Clone(have)
	maps.Copy(all, want)
	for _, k := range slices.Sorted(maps.Keys(all)) {
		if have[k] != want[k] {
			fmt.Fprintf(&b, "%q: have %q, want %q\n", k, have[k], want[k])
		}
	}
	return b.String()
}

// SameAsFresh compares a run's verdicts with those of a new fold, which has no older values to serve.
func (l *FoldRun) SameAsFresh(b Backend) {
	l.T.Helper()
	fresh := BeginRun(l.T, b, l.T.TempDir(), l.log, l.Schema, RunOptions{})
	fresh.CaughtUp()
	judged := []store.Space{store.SpaceData, store.SpaceRejected}
	if d := DiffMaps(Dump(l.T, l.Store, judged...), Dump(l.T, fresh.Store, judged...)); d != "" {
		l.T.Errorf("%v: other judgements than those of a fresh fold:\n%s", l.Schema, d)
	}
	rejected := Dump(l.T, l.Store, store.SpaceRejected)
	for key := range Dump(l.T, l.Store, store.SpaceAccepted) {
		if _, ok := rejected[string(store.SpaceRejected)+key[1:]]; !ok {
			l.T.Errorf("%v: key %q has an older value on record, and is not rejected", l.Schema, key[1:])
		}
	}
	if have, want := l.Fold.Status().RejectedKeys, fresh.Fold.Status().RejectedKeys; have != want {
		l.T.Errorf("%v: %d rejected keys, a fresh fold has %d", l.Schema, have, want)
	}
	rows := l.Rows()
	maps.DeleteFunc(rows, func(_, row string) bool { return strings.Contains(row, "stale") })
	if d := DiffMaps(rows, fresh.Rows()); d != "" {
		l.T.Errorf("%v: other rows than those of a fresh fold:\n%s", l.Schema, d)
	}
	if report, err := l.Fold.VerifyIndexes(testkit.Context(l.T)); err != nil || report.Err() != nil {
		l.T.Errorf("%v: indexes: %v, %v", l.Schema, err, report.Err())
	}
	fresh.End()
}

func (l *FoldRun) Record() string {
	l.T.Helper()
	b, err := store.Meta(l.Store, store.MetaSchema+"item.v1.Item")
	if err != nil {
		l.T.Fatal(err)
	}
	return string(b)
}

// ItemVersions are the table's schemas.
func ItemVersions(t testing.TB) map[string]*ItemSchema {
	v := map[string]*ItemSchema{}
	for name, option := range map[string]string{
		"plain": "", "json": "value: CODEC_PROTOJSON", "both": "also_read: CODEC_PROTOJSON", "fill": "bind: BIND_FILL", "small": "max_value_bytes: 14",
		"valid": "validate: true", "drop": "on_reject: ON_REJECT_DROP_ROW", "halt": "on_reject: ON_REJECT_HALT", "mirror": "on_age_out: ON_AGE_OUT_DROP",
		"smallmirror": "on_age_out: ON_AGE_OUT_DROP max_value_bytes: 14",
		"index":       `index: {name: "by_n" fields: "n"}`, "unique": `index: {name: "by_n" fields: "n" unique: true}`, "other": `index: {name: "by_text" fields: "text"}`,
		"retired": `retired_index: "by_n"`, "validindex": `validate: true index: {name: "by_n" fields: "n"}`,
	} {
		v[name] = ItemOf(t, name, fmt.Sprintf(ItemTable, option))
	}
	for name, enum := range map[string]string{"kinds": "KIND_ON = 1;", "more": "KIND_ON = 1; KIND_AUTO = 2;", "renumbered": "KIND_ON = 2;", "renamed": "KIND_LIVE = 1;"} {
		v[name] = ItemOf(t, name, fmt.Sprintf(kindTable, "")+"enum Kind { KIND_OFF = 0; "+enum+" }\n")
	}
	v["pattern"] = ItemOf(t, "pattern", strings.Replace(fmt.Sprintf(ItemTable, ""), "item.{id}", "item.{text}", 1))
	v["encoding"] = ItemOf(t, "encoding", strings.Replace(fmt.Sprintf(ItemTable, ""), "string id = 1", "string id = 1 [(fold.v1.field).enc = ENCODING_VERBATIM]", 1))
	return v
}
