package writes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/fold/unique"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

// plant stores a row as another client does.
func (w *world) plant(r *lookedv1.Service) {
	testkit.Value(w.js.Publish(w.Context(), subject(r.Tenant), testkit.Value(proto.Marshal(r))))
}

// makeLarge gives the bucket more messages than a writer lists.
func (w *world) makeLarge() {
	for i := range unique.MaxListed {
		testkit.Must(w, w.js.Conn().Publish("$KV.test.other", nil))
		if i%1000 == 0 {
			testkit.Value(w.js.Publish(w.Context(), "$KV.test.other", nil))
		}
	}
	testkit.Value(w.js.Publish(w.Context(), "$KV.test.other", nil))
}

func scopedTo(tenant string) fold.Option { return fold.Scope(looked.ServiceByTenant(tenant).String()) }

func TestAWriterWithoutTheTableFindsAnOldValue(t *testing.T) {
	refuses := func(w *world) {
		for name, writer := range map[string]looked.ServiceWriter{
			"a writer without a node": w.writer().ServiceWriter,
			"a scoped node":           w.node(scopedTo("new")).ServiceWriter,
		} {
			wantDuplicate(w, name, errOf(writer.Put(w.Context(), row("new", "v"))))
			testkit.Must(w, errOf(writer.Put(w.Context(), row("old", "v"))))
		}
		w.wantTenants("v", "old")
	}
	inWorld(t, "by a listing", func(w *world) {
		w.plant(row("old", "v"))
		refuses(w)
	})
	inWorld(t, "by asking a node", func(w *world) {
		w.plant(row("old", "v"))
		w.makeLarge()
		testkit.Must(w, w.node().Sync(w.Context()))
		time.Sleep(time.Second)
		refuses(w)
	})
}

// The answer does not name the other row.
func TestFormatOfTheQuestion(t *testing.T) {
	inWorld(t, "", func(w *world) {
		testkit.Value(w.node().Put(w.Context(), row("old", "v")))
		time.Sleep(time.Second)
		answers := testkit.Value(w.js.Conn().SubscribeSync(natsperm.ExportReply("test") + "*"))
		questions := testkit.Value(w.js.Conn().SubscribeSync(natsperm.ExportAsk("test") + "*"))
		testkit.Must(w, w.js.Conn().Flush())
		wantDuplicate(w, "the put", errOf(w.writer().Put(w.Context(), row("new", "v"))))
		if got, want := string(testkit.Value(answers.NextMsg(time.Second)).Data), `{"taken":[true]}`; got != want {
			w.Errorf("the node has answered %s, want %s", got, want)
		}
		question := testkit.Value(questions.NextMsg(time.Second))
		got := strings.TrimPrefix(question.Subject, natsperm.ExportAsk("test")) + " " + string(question.Data)
		const want = "test_946684800000000000_taken-PIhrlhmtxHvRUAQG4L4ARA " +
			`{"as_of":"1","tuples":["aXNlcnZpY2UAQTMzNkYwMTM1MzQ2RDY0RgB2AA=="],"rewritten":["service.new.a1"]}`
		if got != want {
			w.Errorf("the question is %s, want %s", got, want)
		}
	})
}

func TestAWriterThatCannotSeeTheTableSaysSoAndFindsRecentValues(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.makeLarge()
		var log testkit.Log
		n := w.node(scopedTo("new"), fold.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		testkit.Value(w.node(scopedTo("old")).Put(w.Context(), row("old", "v")))
		wantDuplicate(w, "a recent value", errOf(n.Put(w.Context(), row("new", "v"))))
		testkit.Value(n.Put(w.Context(), row("new", "w")))
		if got := strings.Count(log.String(), "unique values are checked only"); got != 1 {
			w.Errorf("the log has %d warnings, want 1:\n%s", got, log.String())
		}
	})
}

func TestANodeThatIsStuckInAHookFindsAnOldValue(t *testing.T) {
	inWorld(t, "", func(w *world) {
		ctx, entered, resume := w.Context(), make(chan struct{}), make(chan struct{})
		enter := sync.OnceFunc(func() { close(entered) })
		stuck := w.node(fold.Follow(func(_ context.Context, c fold.Changes) error {
			if len(fold.Events(c, looked.ServiceDesc)) > 0 {
				enter()
				<-resume
			}
			return nil
		}, looked.ServiceDesc))
		defer close(resume)
		w.plant(row("stop"))
		<-entered
		w.makeLarge()
		w.plant(row("old", "v"))
		time.Sleep(time.Second)
		wantDuplicate(w, "the put", errOf(stuck.Put(ctx, row("new", "v"))))

		quick, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		testkit.Must(w, errOf(w.writer().Put(quick, row("beside", "w")))) // the stuck node gets its question
	})
}

func TestOrdinaryWritesTakeOneRequest(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n, ctx := w.node(), w.Context()
		rev := testkit.Value(n.Create(ctx, row("first", "first")))
		want := func(what string, err error, subjects ...string) {
			w.Helper()
			if got := n.requests(); err != nil || !slices.Equal(got, subjects) {
				w.Errorf("%s has sent %q and returns %v, want %q", what, got, err, subjects)
			}
		}
		time.Sleep(time.Second)
		n.requests()
		want("a create", errOf(n.Create(ctx, row("a", "v"))), subject("a"))
		want("a put that keeps its value", errOf(n.Put(ctx, row("a", "v"))), subject("a"))
		want("an update to a new value", errOf(n.Update(ctx, row("first", "w"), rev)), subject("first"))
		want("a delete", n.Delete(ctx, key("a")), subject("a"))
	})
}

func TestAValueIsReplacedInAFullBucket(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.plant(row("a", "a leaked token "+strings.Repeat("x", 60)))
		full := w.stream().CachedInfo().State.Bytes
		w.configure(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject, c.MaxBytes = 1, int64(full) })
		n := w.node()
		testkit.Must(w, errOf(n.Put(w.Context(), row("a", "b", "c"))))
		if err := errOf(n.Put(w.Context(), row("b", "d"))); err == nil || errors.Is(err, fold.ErrOutcomeUnknown) {
			w.Errorf("a further row gets %v, want a refusal", err)
		}
	})
}

// The IDs themselves are tested in package unique.
func TestFormatOfReservations(t *testing.T) {
	inWorld(t, "", func(w *world) {
		testkit.Value(w.node().Put(w.Context(), row("a", "v", "w")))
		all := w.messages()
		if len(all) != 2 {
			w.Fatalf("the bucket has %d messages, want a marker and a row", len(all))
		}
		marker, claim := all[0], all[1].Header.Get("Nats-Msg-Id")
		for _, name := range []string{"Nats-Sequence", "Nats-Stream", "Nats-Subject", "Nats-Time-Stamp"} {
			marker.Header.Del(name) // the read has added it
		}
		var stripe int
		_, err := fmt.Sscanf(marker.Subject, "$KV.test._fold.check.u%d", &stripe)
		want := fmt.Sprintf("map[Fold-Reserves:[%s] KV-Operation:[DEL] Nats-Msg-Id:[%.22s]]",
			claim, marker.Header.Get("Nats-Msg-Id"))
		if got := fmt.Sprint(marker.Header); got != want || err != nil || len(claim) != 22 || len(marker.Data) > 0 {
			w.Errorf("the marker is %s %s %q, want a stripe's key with %s", marker.Subject, got, marker.Data, want)
		}
	})
}

// Later markers overwrite the earlier ones, so the bucket can't tell what the chains end with.
func TestRowsThatWereJustCreatedAreWrittenWithoutAWait(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.configure(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 })
		n, other := w.node(), w.writer()
		nth := func(i int) *lookedv1.Service { return row(fmt.Sprint("t", i), fmt.Sprint("a", i), fmt.Sprint("b", i)) }
		for i := range 200 {
			testkit.Value(n.Create(w.Context(), nth(i)))
		}

		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		defer cancel()
		for i := range 5 {
			testkit.Must(w, n.Delete(ctx, key(nth(i).Tenant)))
			testkit.Must(w, errOf(n.Create(ctx, nth(i))))
			testkit.Must(w, errOf(other.Put(ctx, nth(10+i))))
		}
	})
}

func TestAWriterWithoutANodeNoticesANewBucket(t *testing.T) {
	inWorld(t, "", func(w *world) {
		writer, ctx := w.writer(), w.Context()
		testkit.Value(writer.Put(ctx, row("early", "e")))
		time.Sleep(time.Second)
		config := w.stream().CachedInfo().Config
		testkit.Must(w, w.js.DeleteStream(ctx, "KV_test"))
		testkit.Value(w.js.CreateStream(ctx, config))
		testkit.Value(w.writer().Put(ctx, row("old", "v")))
		time.Sleep(20 * time.Second)
		wantDuplicate(w, "the put", errOf(writer.Put(ctx, row("new", "v"))))
	})
}
