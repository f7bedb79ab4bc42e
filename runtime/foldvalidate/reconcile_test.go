package foldvalidate_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

func TestReconcileHidesTheSecretsThatACallUses(t *testing.T) {
	for _, how := range []string{"Get", "List", "Mutate", "Put"} {
		synctest.Test(t, func(t *testing.T) {
			db := foldtest.Open(t, vt.Test, func(c *fold.Config) { c.Validator = acceptAll{} })
			table, key, other := db.Tables.Secret, vt.SecretKey{ID: "b"}, &vtv1.Secret{Id: "b", Password: "open sesame"}
			for _, row := range []*vtv1.Secret{{Id: "a"}, other} {
				if _, err := table.Put(t.Context(), row); err != nil {
					t.Fatal(err)
				}
			}
			use := func(ctx context.Context) error {
				switch how {
				case "Get":
					_, _, _ = table.Get(ctx, key)
				case "List":
					for range table.List(ctx, vt.SecretAll()) {
					}
				case "Mutate":
					_, _ = table.Mutate(ctx, key, func(*vtv1.Secret, bool) (*vtv1.Secret, error) { return nil, context.Canceled })
				case "Put":
					_, _ = table.Put(ctx, other)
				}
				return fmt.Errorf("log in with %s", other.GetPassword())
			}
			each := func(ctx context.Context, _ vt.SecretKey, _ *vtv1.Secret) error { return use(ctx) }
			go func() { _ = table.Reconcile(t.Context(), each, fold.AfterFirstPass(use)) }()
			time.Sleep(400 * time.Millisecond)
			text, err := json.Marshal(db.Status().Reconcilers)
			if err != nil || strings.Count(string(text), "log in with [REDACTED]") != 3 {
				t.Errorf("after %s, the status is %s, %v", how, text, err)
			}
		})
	}
}
