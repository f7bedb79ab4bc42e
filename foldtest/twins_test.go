package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	spelledv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1"
	spelled "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func TestTwinsAreRefused(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		table, upper, lower := w.Tables.Loose, &spelledv1.Loose{Host: "Shop"}, &spelledv1.Loose{Host: "shop"}
		refused := func(_ any, err error) {
			t.Helper()
			if !errors.Is(err, runtime.ErrDuplicate) || !rejectedAs(err, runtime.KeyNotCanonical, "host") ||
				!strings.Contains(err.Error(), `spells it "Shop"`) || !strings.Contains(err.Error(), `part: {name: "host" type: KEY_TYPE_HOST}`) {
				t.Errorf("got %v", err)
			}
		}
		batchOf := func(rows ...*spelledv1.Loose) *fold.Batch {
			b := w.NewBatch()
			for _, row := range rows {
				table.PutIn(b, row)
			}
			return b
		}
		refused(nil, batchOf(upper, lower).Commit(w.ctx))
		refused(table.Plan(w.ctx, []*spelledv1.Loose{upper, lower}))

		testkit.Value(table.Create(w.ctx, upper))
		refused(table.Put(w.ctx, lower))
		refused(table.Create(w.ctx, lower))
		refused(table.Mutate(w.ctx, spelled.LooseKey{Host: "shop"}, func(*spelledv1.Loose, bool) (*spelledv1.Loose, error) { return lower, nil }))
		refused(nil, batchOf(lower).Commit(w.ctx))
		refused(table.Plan(w.ctx, []*spelledv1.Loose{lower}))

		// A batch and a plan can change the spelling.
		b := batchOf(lower)
		table.DeleteIn(b, spelled.LooseKey{Host: "Shop"})
		testkit.Must(w.t, b.Commit(w.ctx))
		p, err := table.Plan(w.ctx, []*spelledv1.Loose{upper}, spelled.LooseAll())
		testkit.Must(w.t, err)
		testkit.Value(p.Apply(w.ctx))
		refused(table.Plan(w.ctx, []*spelledv1.Loose{lower})) // its key now has a delete marker

		// Twins that exist can be written and deleted.
		w.raw(spelled.LooseKey{Host: "shop"}.String(), lower)
		testkit.Value(table.Put(w.ctx, lower))
		testkit.Must(w.t, batchOf(upper, lower).Commit(w.ctx))
		testkit.Must(w.t, table.Delete(w.ctx, spelled.LooseKey{Host: "Shop"}))
	})
}

// In a hook, the node still has the row that was just deleted.
func TestTwinThatTheBucketHasDeleted(t *testing.T) {
	var table spelled.LooseReadWriter
	hook := func(ctx context.Context, _ []spelled.SiteEvent) error {
		if err := table.Delete(ctx, spelled.LooseKey{Host: "Shop"}); err != nil {
			return err
		}
		_, err := table.Put(ctx, &spelledv1.Loose{Host: "shop"})
		return err
	}
	withKeyWorld(t, func(_ *testing.T, w *keyWorld) {
		table = w.Tables.Loose
		testkit.Value(table.Put(w.ctx, &spelledv1.Loose{Host: "Shop"}))
		testkit.Value(w.Tables.Site.Put(w.ctx, siteAt(shopKey, "")))
	}, fold.Hooks(spelled.SiteDesc, nil, hook))
}

func TestTwinsAgreeWithAMap(t *testing.T) {
	random := testkit.Rand(t, 41, 5)
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		stored := map[spelled.LooseKey]spelled.LooseKey{} // by the canonical key
		for range 1500 {
			k := spelled.LooseKey{
				Tenant: pick("t", "T", "tt"), Host: pick("a", "A", "a.", "*.a"), ID: random.Uint32N(4), Path: pick("", "/", "/x", "/x/", "=/x", "=/x/"),
			}
			canonical := k
			canonical.Host, canonical.Path = runtime.CanonicalHost(k.Host), runtime.CanonicalPath(k.Path)
			have, exists := stored[canonical]
			if exists && random.IntN(3) == 0 {
				testkit.Must(w.t, w.Tables.Loose.Delete(w.ctx, have))
				delete(stored, canonical)
				continue
			}
			_, err := w.Tables.Loose.Put(w.ctx, &spelledv1.Loose{Tenant: k.Tenant, Host: k.Host, Id: k.ID, Path: k.Path})
			if !exists || have == k {
				testkit.Must(w.t, err)
				stored[canonical] = k
			} else if !errors.Is(err, runtime.ErrDuplicate) || !strings.Contains(err.Error(), have.String()) {
				t.Fatalf("%v beside %v: %v", k, have, err)
			}
		}
	})
}

func TestADeleteInAnotherSpellingIsRefused(t *testing.T) {
	withKeyWorld(t, func(t *testing.T, w *keyWorld) {
		table := w.Tables.Loose
		key := func(host string) spelled.LooseKey { return spelled.LooseKey{Tenant: "t", Host: host, ID: 7} }
		put := func(host string) error {
			_, err := table.Put(w.ctx, &spelledv1.Loose{Tenant: "t", Host: host, Id: 7})
			return err
		}
		deleteAll := func(hosts ...string) error {
			b := w.NewBatch()
			for _, host := range hosts {
				table.DeleteIn(b, key(host))
			}
			return b.Commit(w.ctx)
		}
		testkit.Must(t, errors.Join(put("SHOP"), table.Delete(w.ctx, key("SHOP")), put("Shop"), put("a"), put("z")))

		want := put("shop")
		cause := func(err error) string { return errors.Unwrap(err).Error() }
		if got := table.Delete(w.ctx, key("shop")); got == nil || cause(got) != cause(want) {
			t.Errorf("Delete: got %v, want %v", got, want)
		}
		if got := deleteAll("shop", "a"); !errors.Is(got, runtime.ErrDuplicate) {
			t.Errorf("DeleteIn: got %v, want %v", got, want)
		}

		got := table.Delete(w.ctx, key("shop"), runtime.At(runtime.NewRev(key("shop"), 1)))
		if !errors.Is(got, fold.ErrConflict) || errors.Is(got, runtime.ErrDuplicate) {
			t.Errorf("a conditional Delete: got %v, want only a conflict", got)
		}

		testkit.Must(t, table.Delete(w.ctx, key("SHOP"))) // a repeat
		testkit.Must(t, table.Delete(w.ctx, key("shop."), runtime.Purge()))
		testkit.Must(t, table.Delete(w.ctx, key("other")))
		testkit.Must(t, table.Delete(w.ctx, key("not a host")))
		testkit.Must(t, table.Delete(w.ctx, spelled.LooseKey{Tenant: "u", Host: "shop", ID: 7}))
		testkit.Must(t, deleteAll("shop", "Shop"))
	})
}

func TestADeleteOfARangeInAnotherSpellingIsRefused(t *testing.T) {
	const options = `bucket: "ranges" index: {name: "by_id" cidr: "id"}`
	desc := rig.ItemOf(t, "ranges", fmt.Sprintf(rig.ItemTable, options)).Desc()
	schema := runtime.NewSchema("ranges", func(b *runtime.Binder) *runtime.Writer[rig.ItemKey, *rig.Item] {
		runtime.BindTable(b, desc)
		return runtime.BindWriter(b, desc)
	})
	table := foldtest.Open(t, schema).Tables
	ctx := testkit.Context(t)
	create := func(row *rig.Item, _ bool) (*rig.Item, error) { return row, nil }

	for stored, other := range map[string]string{"10.0.0.1/32": "10.0.0.1", "2001:db8::/32": "2001:DB8:0::/32"} {
		rev := testkit.Value(table.Mutate(ctx, rig.ItemKey{ID: stored}, create))
		if got := table.Delete(ctx, rig.ItemKey{ID: other}); !errors.Is(got, runtime.ErrDuplicate) {
			t.Errorf("Delete of %s beside %s: got %v, want %v", other, stored, got, runtime.ErrDuplicate)
		}
		testkit.Must(t, table.Delete(ctx, rig.ItemKey{ID: stored}, runtime.At(rev)))
	}
}
