package nodes

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	adminv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1"
	admin "github.com/typedfold/fold/internal/testkit/foldtest/gen/admin/v1/adminv1fold"
)

func TestASweepOfOrphansSparesEveryRowThatMayExist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, shared := t.Context(), foldtest.Shared()
		writer := foldtest.Open(t, admin.Admin, shared)
		for _, name := range []string{"good", "refused", "deleted"} {
			testkit.Value(writer.Tables.App.Put(ctx, &adminv1.App{Tenant: "acme", Name: name}))
		}
		for _, name := range []string{"garbled", "garbled-and-deleted"} {
			foldtest.PutRaw(t, writer, admin.AppKey{Tenant: "acme", Name: name}.String(), []byte{0xff})
		}
		check := fold.Derive(admin.AppDesc, func(app *adminv1.App) (bool, error) {
			if app.GetName() == "refused" {
				return false, errors.New("not valid")
			}
			return true, nil
		})
		db := foldtest.Open(t, admin.Admin, shared, check.Option(), fold.Scope(admin.AppByTenant("acme").String()))
		for _, name := range []string{"deleted", "garbled-and-deleted"} {
			testkit.Must(t, writer.Tables.App.Delete(ctx, admin.AppKey{Tenant: "acme", Name: name}))
		}

		present := func(ctx context.Context) string {
			var names []string
			for _, name := range []string{"good", "refused", "garbled", "deleted", "garbled-and-deleted", "never"} {
				if testkit.Value(db.Tables.App.Has(ctx, admin.AppKey{Tenant: "acme", Name: name})) {
					names = append(names, name)
				}
			}
			return fmt.Sprint(names, testkit.Value(db.Tables.App.Has(ctx, admin.AppKey{Tenant: "zeta", Name: "a"})))
		}
		swept := make(chan context.Context, 1)
		sweep := func(sweeping context.Context) error {
			want(t, "rows in the sweep", present(sweeping), "[good refused garbled] true")
			want(t, "rows beside the sweep", present(ctx), "[good] false")
			swept <- sweeping
			return nil
		}
		each := func(context.Context, admin.AppKey, *adminv1.App) error { return nil }
		go func() { _ = db.Tables.App.Reconcile(ctx, each, fold.AfterFirstPass(sweep)) }() // it ends with the test
		kept := testkit.Receive(t, "the sweep", swept)
		synctest.Wait()
		want(t, "rows after the sweep", present(context.WithoutCancel(kept)), "[good] false")
	})
}
