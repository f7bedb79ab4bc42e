package nodes

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	spelledv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/spelled/v1/spelledv1fold"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestAnUnorderedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, ports := t.Context(), foldtest.Open(t, naturalv1fold.Test).Tables.Port
		put := func(number int32) {
			_, err := ports.Put(ctx, &naturalv1.Port{Number: number, Host: "a.b"})
			testkit.Must(t, err)
		}
		var calls lines
		record := func(_ context.Context, key naturalv1fold.PortKey, row *naturalv1.Port) error {
			_, err := fmt.Fprintf(&calls, "%s:%d=%d", key.Host, key.Number, row.GetNumber())
			return err
		}
		put(-1)
		put(10)
		go func() { _ = ports.Reconcile(ctx, record) }() // it ends with the test
		want(t, "calls at first", calls.take(), "a.b:-1=-1 a.b:10=10")
		put(9)
		put(10)
		testkit.Must(t, ports.Delete(ctx, naturalv1fold.PortKey{Number: -1, Host: "a.b"}))
		want(t, "calls after changes", calls.take(), "a.b:-1=0 a.b:9=9")
	})
}

// The host of a Page is only in its key, and the key fills its path. The function writes a status under another spelling.
func TestAKeyedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, pages := t.Context(), foldtest.Open(t, spelledv1fold.Spelled, fold.Resident(spelledv1fold.PageDesc)).Tables.Page
		var calls lines
		work := func(ctx context.Context, key spelledv1fold.PageKey, row *spelledv1.Page) error {
			fmt.Fprintf(&calls, "%s%s=%s", key.Host, key.Path, row.GetText())
			if row == nil {
				return nil
			}
			row.Text += "!"
			if shared, _ := pages.Peek(key); shared.GetText() == row.GetText() {
				t.Error("the function has changed the resident row")
			}
			key.Host = strings.ToUpper(key.Host)
			_, err := pages.PutAt(ctx, key, row)
			return err
		}
		key := spelledv1fold.PageKey{Host: "Shop.example", Path: "/a/b"}
		_, err := pages.PutAt(ctx, key, &spelledv1.Page{Path: key.Path, Text: "one"})
		testkit.Must(t, err)
		go func() { _ = pages.Reconcile(ctx, work) }() // it ends with the test
		pass(time.Minute)
		want(t, "calls at first", calls.take(), "shop.example/a/b=one")
		testkit.Must(t, pages.Delete(ctx, key))
		want(t, "calls after a delete", calls.take(), "shop.example/a/b=")
	})
}

// In a bucket that allows TTLs, a missing key may have expired instead. Its row ends either way.
func TestAMissedDeleteIsFound(t *testing.T) {
	for _, ttls := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world) {
			w.log.SetLimits(kvtest.Limits{AllowTTL: ttls})
			w.Process = w.Restart()
			w.put("a", 1)
			w.put("b", 1)
			pass(time.Minute)
			w.start(t.Context(), w.record)
			w.wantCalls("at first", "a=1 b=1")
			w.CutOff()
			w.remove("b")
			w.put("c", 1)
			w.log.PurgeMarkers()
			w.Reconnect()
			pass(15 * time.Minute)
			w.wantCalls("after an audit", "b=0 c=1")
			want(t, "unproven", w.Status().Unproven, ttls)
		})
	}
}
