package nodes

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/kv"
)

func TestAFailedCommitSaysThatBatchesAreOff(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		const command = "`fold bucket check test --fix --batches`"
		ctx := testkit.Within(t, time.Hour)
		nc := testkit.Value(natstest.New(t).Connect())
		defer nc.Close()

		js := testkit.Value(jetstream.New(nc))
		db, err := fold.Open(ctx, nc, "", naturalv1fold.Test, fold.InMemory(), nodetest.Log(t), nodetest.Create)
		testkit.Must(t, err)
		defer db.Close()

		commit := func() error {
			batch := db.NewBatch()
			db.Tables.Site.PutIn(batch, &naturalv1.Site{Tenant: "t", Host: "a"})
			db.Tables.Site.PutIn(batch, &naturalv1.Site{Tenant: "t", Host: "b"})
			return batch.Commit(ctx)
		}
		wantProblem := func(when string, want bool) {
			t.Helper()
			status := db.Node.Status()
			problems := problem.Of(status.Conditions(time.Now()))
			found := len(problems) == 1 && strings.Contains(problems[0].Hint, command)
			if found != want || len(problems) > 0 && !want {
				t.Errorf("%s: got the problems %+v, want one about batches: %v", when, problems, want)
			}
		}

		// The first Commit is refused by the client, and the second by the server, since the settings are recent.
		for _, wait := range []time.Duration{time.Minute, 0} {
			testkit.Must(t, commit())
			testkit.Value(js.CreateOrUpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "test"}))
			time.Sleep(wait)
			wantProblem("before a Commit has failed", false)

			err := commit()
			saysWhy := errors.Is(err, kv.ErrUnsupported) && strings.Contains(err.Error(), "batches turned off")
			if hint := failure.Hint(err); !saysWhy || !strings.Contains(hint, command) {
				t.Errorf("got %v with the hint %q, want batches that are turned off, and %s", err, hint, command)
			}

			wantProblem("after a Commit has failed", true)
			time.Sleep(time.Minute)
			wantProblem("a minute later", true)

			testkit.Value(setup.Of(js, "test").Fix(ctx, setup.Wanted{Settings: setup.Settings{"batches": "true"}}))
			time.Sleep(time.Minute)
			wantProblem("after the command", false)
		}
	})
}
