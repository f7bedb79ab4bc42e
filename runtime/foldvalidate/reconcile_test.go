package foldvalidate_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	vtv1 "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	vt "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
)

type acceptAll struct{}

func (acceptAll) Validate(proto.Message) error { return nil }

func TestReconcileHidesSecrets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown strings.Builder
		db := foldtest.Open(t, vt.Test, fold.Logger(slog.New(slog.NewTextHandler(&shown, nil))), func(c *fold.Config) { c.Validator = acceptAll{} })
		for _, id := range []string{"fails", "panics"} {
			if _, err := db.Tables.Secret.Put(t.Context(), &vtv1.Secret{Id: id, Password: "open sesame"}); err != nil {
				t.Fatal(err)
			}
		}
		go func() {
			_ = db.Tables.Secret.Reconcile(t.Context(), func(_ context.Context, _ vt.SecretKey, row *vtv1.Secret) error {
				err := fmt.Errorf("log in with %s", row.GetPassword())
				row.Password = ""
				if row.GetId() == "panics" {
					panic(err)
				}
				return err
			})
		}()
		synctest.Wait()
		text := fmt.Sprint(shown.String(), db.Status().Reconcilers)
		if strings.Contains(text, "sesame") || strings.Count(text, "log in with [REDACTED]") != 4 {
			t.Errorf("the log and the status show: %s", text)
		}
	})
}
