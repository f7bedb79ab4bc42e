package nodes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

func TestAHookThatUsesTheNilDBGetsThatHint(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		w.put("x", "good")
		var db *itemDB
		use := func(ctx context.Context) error {
			_, err := db.Tables.Item.Has(ctx, lifev1fold.ItemKey{})
			return err
		}
		follow := fold.Follow(func(ctx context.Context, _ fold.Changes) error { return use(ctx) }, lifev1fold.ItemDesc)
		load := func(ctx context.Context, _ lifev1fold.ItemRows) error { return use(ctx) }
		const want = "the DB is nil until Open returns"

		failures := make(chan error, 1000)
		report := func(c *fold.Config) { c.Events.FlushFailed = func(err error, _ int) { failures <- err } }
		if _, err := w.tryOpen(follow, report); err == nil || !strings.HasPrefix(fold.Hint(<-failures), want) {
			t.Errorf("on a first load, Open returns %v", err)
		}
		w.store()
		for _, hook := range []fold.Option{follow, fold.Hooks(lifev1fold.ItemDesc, load, nil)} {
			if _, err := w.tryOpen(hook); !strings.HasPrefix(fold.Hint(err), want) {
				t.Errorf("with stored rows, the hint is %q", fold.Hint(err))
			}
		}
	})
}

func TestANilPointerAfterOpenDoesNotBlameTheDB(t *testing.T) {
	inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
		var unset *lifev1.Item
		db := w.open(fold.Follow(func(context.Context, fold.Changes) error {
			return errors.New(unset.Stamp)
		}, lifev1fold.ItemDesc))
		_, err := db.Tables.Item.Put(testkit.Context(t), &lifev1.Item{Group: "g", Id: "x"})
		if text := fmt.Sprint(err); !strings.Contains(text, "nil pointer") || strings.Contains(text, "DB is nil") {
			t.Errorf("Put returns %v", err)
		}
	})
}

func TestFollowHidesTheSecretsOfEachOfItsTables(t *testing.T) {
	const secret = "hush-hush-hush"
	quote := fold.Follow(func(_ context.Context, c fold.Changes) error {
		return fmt.Errorf("can't use %s", fold.Events(c, lifev1fold.ItemDesc)[0].New.GetPadding())
	}, lifev1fold.ItemDesc, lbv1fold.RouteDesc)
	row := &lifev1.Item{Group: "g", Id: "x", Padding: secret}
	synctest.Test(t, func(t *testing.T) {
		var life lifev1fold.EdgeTables
		var lb lbv1fold.EdgeTables
		foldtest.Open(t, lbv1fold.Edge, fold.Also(lifev1fold.Edge, &life), quote)
		first := foldtest.Open(t, lifev1fold.Edge, fold.Also(lbv1fold.Edge, &lb), quote).Tables
		for _, tables := range []lifev1fold.EdgeTables{life, first} {
			_, err := tables.Item.Put(testkit.Within(t, time.Minute), row)
			if text := fmt.Sprint(err); !strings.Contains(text, "can't use") || strings.Contains(text, secret) {
				t.Errorf("Put returns %v", err)
			}
		}
	})
}

// A function that has got a part of a damaged store would keep the rows that the bucket has lost since.
func TestOpenFailsIfAHookMayHaveRowsOfADamagedStore(t *testing.T) {
	for name, hook := range map[string]func(*itemWorld) fold.Option{
		"Follow": (*itemWorld).follow,
		"Hooks":  (*itemWorld).hooks,
	} {
		t.Run(name, func(t *testing.T) {
			inItemWorld(t, kvtest.Options{}, func(t *testing.T, w *itemWorld) {
				w.put("a", "good")
				w.put("x", "good")
				w.store()
				s := testkit.Value(pebblestore.Open(w.dir, pebblestore.Options{}))
				spoil := store.Op{Key: store.AppendKey(nil, store.SpaceData, "item.g.x"), Value: []byte{0xff}}
				testkit.Must(t, s.Apply(t.Context(), &store.Batch{Ops: []store.Op{spoil}}, s.Cursor()))
				testkit.Must(t, s.Close())
				w.Remove("item.g.a")

				_, err := w.tryOpen(hook(w))
				if !errors.Is(err, store.ErrCorrupt) || !strings.Contains(fold.Hint(err), "restart the process") {
					t.Fatalf("Open returns %v", err)
				}
				w.hooked = map[string]string{}
				w.open(hook(w))
				if got := fmt.Sprint(w.hooked); got != "map[x:good]" {
					t.Errorf("the next process has %s", got)
				}
			})
		})
	}
}
