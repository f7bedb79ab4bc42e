package writes

import (
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestDeleteAllOutlastsARestart(t *testing.T) {
	for name, lostRequest := range map[string]string{
		"before the listing": "$JS.API.STREAM.INFO", "during the listing": "$JS.API.CONSUMER.CREATE",
	} {
		inWorld(t, name, func(w *world) {
			writer := w.writer()
			testkit.Value(writer.Put(w.Context(), row("a")))
			var deleted int
			_, result := writer.holdAt(lostRequest, func() (err error) {
				deleted, err = writer.DeleteAll(w.Context(), looked.ServiceByTenant("a"))
				return err
			})
			w.server.Stop()
			time.Sleep(4 * time.Second)
			testkit.Must(w, w.server.Restart())
			if err := <-result; err != nil || deleted != 1 {
				w.Errorf("got %d rows and the error %v, want 1 and nil", deleted, err)
			}
		})
	}
}

func TestDeleteAllWorksForTheWriterOfATenant(t *testing.T) {
	user := natsperm.User{Buckets: []string{"test"}, Roles: []natsperm.Role{natsperm.Writer}, InboxPrefix: "_INBOX"}
	rights := testkit.Value(user.Permissions())
	all := slices.Index(rights.Publish, "$KV.test.>")
	own := slices.Replace(rights.Publish, all, all+1, "$KV.test.service.acme.>", "$KV.test._fold.check.*")
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.NoAuthUser = "admin"
		o.Users = []*server.User{{Username: "admin", Password: "p"}, {
			Username: "acme", Password: "p", Permissions: &server.Permissions{
				Publish:   &server.SubjectPermission{Allow: own},
				Subscribe: &server.SubjectPermission{Allow: rights.Subscribe},
			},
		}}
	}})
	ctx := testkit.Context(t)
	writerOf := func(user string) looked.ServiceWriter {
		nc := testkit.Value(natstest.Connect(s.URL(), nats.UserInfo(user, "p")))
		t.Cleanup(nc.Close)
		js := testkit.Value(jetstream.New(nc))
		return looked.NewServiceWriter(testkit.Value(natskv.Open(ctx, js, "test", natskv.BucketConfig{})))
	}

	testkit.Value(writerOf("admin").Put(ctx, row("acme")))
	deleted, err := writerOf("acme").DeleteAll(ctx, looked.ServiceByTenant("acme"), fold.Purge())
	if err != nil || deleted != 1 {
		t.Errorf("got %d rows and the error %v, want 1 and nil", deleted, err)
	}
}
