package foldvalidate_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/foldhttp"
	vtv1 "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1"
	vt "github.com/typedfold/fold/runtime/foldvalidate/internal/validatetest/gen/validatetest/v1/validatetestv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func TestUndoAfterAGapOnAConnectedNode(t *testing.T) {
	for name, c := range map[string]struct {
		skipped, password string
		kept              bool
	}{
		"a busy key":      {"hot", "fresh", true},
		"the same secret": {"secret.a", purgedWord + "2", true},
		"a hidden purge":  {"secret.a", "fresh", false},
	} {
		t.Run(name, func(t *testing.T) {
			withSecretNode(t, "log", func(n *secretNode) {
				value, err := proto.Marshal(&vtv1.Secret{Id: "a", Password: c.password, Ratio: 1})
				testkit.Must(n.t, err)
				n.log.Inject(kvtest.Fault{At: kvtest.PointNext, Delay: time.Second})
				n.put("c", "the watch pauses after this")
				n.wrote(n.log.Delete(context.Background(), c.skipped, kv.DeleteOptions{Purge: !c.kept}))
				n.log.Set(c.skipped, "")
				n.log.Set("secret.a", string(value))
				time.Sleep(20 * time.Second)
				n.want(n.dir, purgedWord+"1", c.kept)
			})
		})
	}
}

func TestAWithheldRowCanBeRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		opts := []fold.Option{foldtest.Shared(), foldtest.Disk(), func(c *fold.Config) { c.Validator = acceptAll{} }}
		db := foldtest.Open(t, vt.Test, opts...)
		testkit.Value(db.Tables.Secret.Put(ctx, &vtv1.Secret{Id: "a", Password: "first"}))
		testkit.Must(t, db.Close())
		failing := fold.Derive(vt.SecretDesc, func(*vtv1.Secret) (int, error) { return 0, errors.New("broken") })
		db = foldtest.Open(t, vt.Test, append(opts, failing.Option())...)
		time.Sleep(time.Second)

		snap, err := db.Node.Snapshot()
		testkit.Must(t, err)
		testkit.Must(t, foldhttp.ScanRows(ctx, snap.Raw(), "secret.", func(row foldhttp.Row) error {
			if row.Accepted == nil {
				t.Error("put-back gets no accepted value")
			}
			return nil
		}))
		testkit.Must(t, snap.Close())

		since, old := time.Now(), ""
		time.Sleep(time.Second)
		testkit.Must(t, db.Tables.Secret.Delete(ctx, vt.SecretKey{ID: "a"}))
		for change, err := range db.Tables.Secret.Log(ctx, vt.SecretAll(), since) {
			testkit.Must(t, err)
			old = change.Old.GetPassword()
		}
		if old != "first" {
			t.Errorf("the journal has the old password %q", old)
		}
	})
}
