package foldvalidate_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	vtv1 "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	vt "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
)

func TestDeriveHidesSecretsOfStoredAndNewRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logins := fold.Derive(vt.SecretDesc, func(row *vtv1.Secret) (bool, error) {
			err := fmt.Errorf("log in with %s", row.GetPassword())
			if row.GetId() == "panics" {
				panic(err)
			}
			return false, err
		})
		bucket, disk, unchecked := foldtest.Shared(), foldtest.Disk(), func(c *fold.Config) { c.Validator = acceptAll{} }
		db := foldtest.Open(t, vt.Test, bucket, disk, unchecked)
		put := func(id string) error {
			_, err := db.Tables.Secret.Put(t.Context(), &vtv1.Secret{Id: id, Password: "open sesame"})
			return err
		}
		if err := errors.Join(put("stored"), db.Close()); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		db = foldtest.Open(t, vt.Test, bucket, disk, unchecked, logins.Option(), fold.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		written, listed := fmt.Sprint(put("fails"), put("panics")), ""
		reader := db
		db = foldtest.Open(t, vt.Test, bucket, unchecked)
		if err := errors.Join(put("fails"), put("panics"), reader.Sync(t.Context())); err != nil {
			t.Fatal(err)
		}
		for rej, err := range reader.Rejected(t.Context()) {
			listed += fmt.Sprintln(rej, err)
		}
		synctest.Wait()
		text := fmt.Sprint(written, listed, log.String(), reader.Status())
		if strings.Count(written, "log in with [REDACTED]") != 2 || !strings.Contains(log.String(), "log in with [REDACTED]") {
			t.Errorf("a reason is missing in: %s", text)
		}
		if strings.Contains(text, "sesame") || strings.Count(listed, "log in with [REDACTED]") != 3 || !strings.Contains(text, "rejects stored rows") {
			t.Errorf("the errors, the log and the status show: %s", text)
		}
	})
}
