package fold_test

import (
	"errors"
	"testing"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	runtime "github.com/typedfold/fold/runtime"
)

func TestJournalIsOnByDefault(t *testing.T) {
	for want, opt := range map[error]fold.Option{nil: nil, runtime.ErrNotCovered: fold.Journal(0, 0)} {
		db := foldtest.Open(t, naturalv1fold.Test, opt)
		_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Shop)
		testkit.Must(t, err)
		before := time.Now()
		testkit.Must(t, db.Tables.Site.Delete(testkit.Context(t), nodetest.ShopKey))
		if _, err = db.Tables.Site.Revert(testkit.Context(t), naturalv1fold.SiteAll(), fold.RevertOptions{To: before}); !errors.Is(err, want) {
			t.Errorf("Revert returns %v, want %v", err, want)
		}
		nodetest.WantShop(t, db, want == nil)
	}
}
