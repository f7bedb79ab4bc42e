package nodes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are on virtual time.

// conditionalWrite makes or plans a write of an item that depends on what the bucket has.
type conditionalWrite func(t *testing.T, db *itemDB, item *lifev1.Item) error

var conditionalWrites = map[string]conditionalWrite{
	"Create": func(t *testing.T, db *itemDB, item *lifev1.Item) error {
		_, err := db.Tables.Item.Create(testkit.Context(t), item)
		return err
	},
	"Mutate": func(t *testing.T, db *itemDB, item *lifev1.Item) error {
		key := lifev1fold.ItemKey{Group: item.Group, ID: item.Id}
		_, err := db.Tables.Item.Mutate(testkit.Context(t), key, func(*lifev1.Item, bool) (*lifev1.Item, error) {
			return item, nil
		})
		return err
	},
	"a batch": func(t *testing.T, db *itemDB, item *lifev1.Item) error {
		batch := db.NewBatch()
		db.Tables.Item.CreateIn(batch, item)
		return batch.Commit(testkit.Context(t))
	},
	"a plan": func(t *testing.T, db *itemDB, item *lifev1.Item) error {
		_, err := db.Tables.Item.Plan(testkit.Context(t), []*lifev1.Item{item})
		return err
	},
}

func itemOfSite(id string) *lifev1.Item { return &lifev1.Item{Group: "g", Id: id} }

func (s *site) recreateHub(writes int) {
	time.Sleep(5 * time.Second)
	testkit.Must(s.t, s.js.DeleteKeyValue(s.t.Context(), "hub"))
	s.hub = testkit.Value(s.js.CreateKeyValue(s.t.Context(), jetstream.KeyValueConfig{Bucket: "hub"}))
	for range writes {
		s.put("hot")
	}
}

func wantLostOrigin(t *testing.T, what string, err error) {
	t.Helper()
	isLoss := errors.Is(err, kv.ErrLogReplaced) || errors.Is(err, kv.ErrLogRewound)
	if !isLoss || !errors.Is(err, fold.ErrNotWritten) || !strings.Contains(fold.Hint(err), "fold bucket ") {
		t.Errorf("%s: got %v (%s), want ErrNotWritten for a loss, and a hint", what, err, fold.Hint(err))
	}
}

func TestASiteDoesNotGiveAwayARowThatItsOriginHasLost(t *testing.T) {
	for loss, lose := range map[string]func(*site){
		"re-created":            func(s *site) { s.recreateHub(0) },
		"re-created and longer": func(s *site) { s.recreateHub(100) },
	} {
		for name, write := range conditionalWrites {
			onSite(t, 1, func(t *testing.T, s *site) {
				db := s.open(t.TempDir(), nil)
				lose(s)
				wantLostOrigin(t, name+" on a hub that is "+loss, write(t, db, itemOfSite("row3")))
				hub := testkit.Value(s.js.Stream(t.Context(), "KV_hub")) // the mirror may answer a read of the row
				info := testkit.Value(hub.Info(t.Context(), jetstream.WithSubjectFilter("$KV.hub.item.g.row3")))
				if len(info.State.Subjects) > 0 {
					t.Errorf("%s on a hub that is %s has stored the row", name, loss)
				}
			})
		}
	}
}

func TestASiteRefusesConditionalWritesWhileItsMirrorHasParted(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.open(t.TempDir(), nil)
		earlier := testkit.Value(db.Tables.Item.Plan(t.Context(), []*lifev1.Item{itemOfSite("planned")}))
		s.cut(func() { s.put("lost") })
		for name, write := range conditionalWrites {
			wantLostOrigin(t, name, write(t, db, itemOfSite("new")))
		}
		_, err := earlier.Apply(t.Context())
		wantLostOrigin(t, "an earlier plan", err)

		s.put("lost") // the mirror skips this
		testkit.Value(db.Tables.Item.Put(testkit.Context(t), itemOfSite("lost")))
		time.Sleep(2 * time.Minute)
		testkit.Must(t, conditionalWrites["Create"](t, db, itemOfSite("new")))
	})
}

func TestASiteCreatesARowThatItsOriginHasPurged(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.open(t.TempDir(), nil)
		hub := testkit.Value(s.js.Stream(t.Context(), "KV_hub"))
		for i, name := range []string{"Create", "a plan"} {
			id := fmt.Sprint("row", i)
			testkit.Must(t, hub.Purge(t.Context(), jetstream.WithPurgeSubject("$KV.hub.item.g."+id)))
			if err := conditionalWrites[name](t, db, itemOfSite(id)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := conditionalWrites["Create"](t, db, itemOfSite("row9")); !errors.As(err, new(*kv.ExistsError)) {
			t.Errorf("a create of a row that the hub has: got %v, want that it exists", err)
		}
	})
}
