package foldvalidate_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/runtime"
	pb "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	gen "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
)

type secretWriter = *runtime.Writer[gen.SecretKey, *pb.Secret]

var onlySecrets = runtime.NewSchema("test", func(b *runtime.Binder) secretWriter {
	runtime.BindTable(b, gen.SecretDesc)
	return runtime.BindWriter(b, gen.SecretDesc)
})

// bannedPassword is a validator that refuses one password.
type bannedPassword string

func (p bannedPassword) Validate(m proto.Message) error {
	if m.(*pb.Secret).GetPassword() == string(p) {
		return errors.New("banned")
	}
	return nil
}

func (p bannedPassword) option(c *fold.Config) { c.Validator = p }

func wantScrubbed(t *testing.T, err error) {
	t.Helper()
	if rej, ok := errors.AsType[*fold.Rejection](err); ok {
		err = rej
	}
	if text := fmt.Sprint(err); strings.Contains(text, "hunter2") || !strings.Contains(text, "[REDACTED]") {
		t.Errorf("the error is %s", text)
	}
}

func TestDeriveAndHooksQuoteNoSecret(t *testing.T) {
	row, valid := &pb.Secret{Id: "a", Password: "hunter2"}, bannedPassword("").option
	quote := func(s *pb.Secret) error { return fmt.Errorf("cannot use %q", s.GetPassword()) }
	apply := func(f func(gen.SecretEvent) error) fold.Option {
		return fold.Hooks(gen.SecretDesc, nil, func(_ context.Context, events []gen.SecretEvent) error { return f(events[0]) })
	}
	for name, option := range map[string]fold.Option{
		"Derive":        fold.Derive(gen.SecretDesc, func(s *pb.Secret) (int, error) { return 0, quote(s) }).Option(),
		"Derive panics": fold.Derive(gen.SecretDesc, func(s *pb.Secret) (int, error) { panic(quote(s)) }).Option(),
		"Apply":         apply(func(e gen.SecretEvent) error { return quote(e.New) }),
		"Apply panics":  apply(func(e gen.SecretEvent) error { panic(quote(e.New)) }),
		"Reject":        apply(func(e gen.SecretEvent) error { return fold.Reject(e, quote(e.New)) }),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, err := foldtest.Open(t, onlySecrets, valid, option).Tables.Put(t.Context(), row)
				wantScrubbed(t, err)
			})
		})
	}
	t.Run("Load", func(t *testing.T) {
		bucket, disk := foldtest.Shared(), foldtest.Disk()
		db := foldtest.Open(t, onlySecrets, valid, bucket, disk)
		_, err := db.Tables.Put(t.Context(), row)
		if err := errors.Join(err, db.Close()); err != nil {
			t.Fatal(err)
		}
		load := fold.Hooks(gen.SecretDesc, func(context.Context, gen.SecretRows) error { return quote(row) }, nil)
		_, err = fold.Open(t.Context(), nil, "foldtest.memory", onlySecrets, valid, bucket, disk, load)
		wantScrubbed(t, err)
	})
}

// A migration finds that a rejected value is valid now. The last good one must stay if the function fails on it.
func TestDeriveDecidesOnWhatAMigrationAccepts(t *testing.T) {
	passwords := fold.Derive(gen.SecretDesc, func(s *pb.Secret) (string, error) {
		if s.GetId() == "fails" && s.GetPassword() == "new" {
			return "", errors.New("unusable")
		}
		return s.GetPassword(), nil
	})
	synctest.Test(t, func(t *testing.T) {
		bucket, disk, lenient := foldtest.Shared(), foldtest.Disk(), bannedPassword("").option
		writer := foldtest.Open(t, onlySecrets, bucket, lenient)
		db := foldtest.Open(t, onlySecrets, bucket, disk, bannedPassword("new").option)
		want := map[string]string{"fails": "old", "works": "new"}
		for id := range want {
			for _, password := range []string{"old", "new"} {
				_, err := writer.Tables.Put(t.Context(), &pb.Secret{Id: id, Password: password})
				if err := errors.Join(err, db.Sync(t.Context())); err != nil {
					t.Fatal(err)
				}
			}
		}
		noTables := runtime.NewSchema(onlySecrets.Bucket(), func(*runtime.Binder) any { return nil }) // the next start migrates
		if err := errors.Join(db.Close(), foldtest.Open(t, noTables, bucket, disk).Close()); err != nil {
			t.Fatal(err)
		}
		foldtest.Open(t, onlySecrets, bucket, disk, lenient, passwords.Option())
		for id, password := range want {
			if got, _ := passwords.Get(gen.SecretKey{ID: id}); got != password {
				t.Errorf("row %s has %q, want %q", id, got, password)
			}
		}
	})
}
