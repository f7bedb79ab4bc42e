package writes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/runtime/kv"
)

// plant stores a row as another client does.
func (w *world) plant(r *lookedv1.Service) {
	testkit.Value(w.js.Publish(w.Context(), subject(r.Tenant), testkit.Value(proto.Marshal(r))))
}

// makeLarge gives the bucket many messages.
func (w *world) makeLarge() {
	for i := range 10_000 {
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

// plantMany stores rows with the values v0, v1 and so on.
func (w *world) plantMany(rows int) {
	for i := range rows {
		r := row(fmt.Sprint("t", i), fmt.Sprint("v", i))
		testkit.Must(w, w.js.Conn().Publish(subject(r.Tenant), testkit.Value(proto.Marshal(r))))
		if i%1000 == 0 || i == rows-1 {
			w.plant(r)
		}
	}
}

func putWithin(w *world, limit time.Duration, writer looked.ServiceWriter, r *lookedv1.Service) error {
	ctx, cancel := context.WithTimeout(w.Context(), limit)
	defer cancel()
	return errOf(writer.Put(ctx, r))
}

func TestALargeTableIsListedOnceForCallsThatGiveUp(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.plantMany(10_500)
		writer := w.writer()
		send, result := writer.holdAt("$JS.API.CONSUMER.CREATE", func() error {
			return putWithin(w, 100*time.Millisecond, writer.ServiceWriter, row("new", "v0"))
		})
		err := <-result
		if !errors.Is(err, fold.ErrNotWritten) || !strings.Contains(fold.Hint(err), "AllowDuplicates") {
			w.Errorf("got %v with the hint %q, want ErrNotWritten and AllowDuplicates", err, fold.Hint(err))
		}

		send()
		time.Sleep(time.Second)
		writer.requests()
		for _, value := range []string{"v0", "v10499"} {
			wantDuplicate(w, value, errOf(writer.Put(w.Context(), row("new", value))))
		}
		if bytes.Contains(writer.sent.Bytes(), []byte("CONSUMER.CREATE")) {
			w.Error("the table was listed again")
		}
		testkit.Value(writer.Put(w.Context(), row("new", "free")))
	})
}

func TestASilentNodeCostsHalfOfOneDeadline(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.plant(row("old", "v"))
		testkit.Value(w.js.Conn().SubscribeSync(natsperm.ExportAsk("test") + "*"))
		testkit.Must(w, w.js.Conn().Flush())

		const limit = 900 * time.Millisecond
		writer, began := w.writer().ServiceWriter, time.Now()
		wantDuplicate(w, "the first put", putWithin(w, limit, writer, row("new", "v")))
		testkit.Must(w, putWithin(w, limit, writer, row("new", "w")))
		if took := time.Since(began); took < limit/3 || took > limit*2/3 {
			w.Errorf("two puts took %v of virtual time, want about %v", took, limit/2)
		}
	})
}

func TestASlowNodeIsAskedAgain(t *testing.T) {
	inWorld(t, "", func(w *world) {
		testkit.Value(w.js.Conn().Subscribe(natsperm.ExportAsk("test")+"*", func(m *nats.Msg) {
			time.Sleep(200 * time.Millisecond)
			_ = m.Respond([]byte(`{"taken":[true]}`)) // the last put shows a failure
		}))
		testkit.Must(w, w.js.Conn().Flush())

		writer := w.writer().ServiceWriter
		testkit.Must(w, putWithin(w, 300*time.Millisecond, writer, row("hasty", "v")))
		wantDuplicate(w, "a put that has time", putWithin(w, time.Second, writer, row("patient", "w")))
	})
}

func TestAShortDeadlineStartsNoListing(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.plant(row("old", "v"))
		testkit.Value(w.js.Conn().Subscribe(natsperm.ExportAsk("test")+"*", func(m *nats.Msg) {
			time.Sleep(10 * time.Millisecond)
			_ = m.Respond([]byte(`{"taken":[false]}`)) // the last put shows a failure
		}))
		testkit.Must(w, w.js.Conn().Flush())

		writer := w.writer()
		err := putWithin(w, 4*time.Millisecond, writer.ServiceWriter, row("hasty", "w"))
		if !errors.Is(err, kv.ErrNotWritten) {
			w.Errorf("got %v from a put without time, want ErrNotWritten", err)
		}
		testkit.Must(w, putWithin(w, time.Second, writer.ServiceWriter, row("patient", "x")))
		if bytes.Contains(writer.sent.Bytes(), []byte("CONSUMER.CREATE")) {
			w.Error("the writer has listed the table, want only questions to the node")
		}
	})
}

// In the first seconds of an epoch, each value needs a claim in the last one too.
func TestManyValuesDoNotWaitForTheLastEpoch(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n := w.node()
		w.sleepUntil(109 * time.Second)
		b, began := n.NewBatch(), time.Now()
		for i := range 20 {
			n.CreateIn(b, row(fmt.Sprint("t", i), fmt.Sprint("v", i)))
		}
		testkit.Must(w, b.Commit(w.Context()))
		if took := time.Since(began); took > time.Second {
			w.Errorf("the batch took %v of virtual time, want no wait", took)
		}
		wantDuplicate(w, "a later put", errOf(w.writer().Put(w.Context(), row("new", "v7"))))
	})
}

func TestABatchAboveTheLimitReservesNothing(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n := w.node()
		b := n.NewBatch()
		for i := range kv.MaxBatch + 1 {
			n.CreateIn(b, row(fmt.Sprint("t", i), fmt.Sprint("v", i), fmt.Sprint("w", i)))
		}
		if err := b.Commit(w.Context()); !errors.As(err, new(*kv.BatchSizeError)) {
			w.Errorf("got %v, want a *BatchSizeError", err)
		}
		if got := w.messages(); len(got) != 0 {
			w.Errorf("the bucket has %d messages, want none", len(got))
		}
	})
}

// The server removes an expired row some time after the nodes have. The planted row stands for one that has taken the
// value in between.
func TestALateRenewalChecksItsValues(t *testing.T) {
	const ttl = time.Minute
	type hold struct {
		looked.ServiceWriter
		rev fold.Rev[looked.ServiceKey]
	}
	for name, renew := range map[string]func(context.Context, hold) error{
		"Put":    func(ctx context.Context, h hold) error { return errOf(h.Put(ctx, row("held", "v"))) },
		"Update": func(ctx context.Context, h hold) error { return errOf(h.Update(ctx, row("held", "v"), h.rev)) },
		"Mutate": func(ctx context.Context, h hold) error {
			keep := func(r *lookedv1.Service, _ bool) (*lookedv1.Service, error) { return r, nil }
			return errOf(h.Mutate(ctx, key("held"), keep))
		},
	} {
		for _, left := range []time.Duration{ttl / 2, 2 * time.Second} {
			inWorld(t, fmt.Sprint(name, " with ", left, " left"), func(w *world) {
				w.configure(func(c *jetstream.StreamConfig) { c.AllowMsgTTL, c.MaxMsgsPerSubject = true, 1 })
				h := hold{ServiceWriter: w.node().With(fold.WithTTL(ttl)).Service.ServiceWriter}
				h.rev = testkit.Value(h.Put(w.Context(), row("held", "v")))
				w.plant(row("other", "v"))
				time.Sleep(ttl - left)
				err := renew(w.Context(), h)
				if left < ttl/2 {
					wantDuplicate(w, "the renewal", err)
				} else if err != nil {
					w.Errorf("got %v, want an existing duplicate to stay editable", err)
				}
			})
		}
	}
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

// Each round is like a test with fixtures, in a process of its own.
func TestValuesThatWereJustFreedCauseNoWait(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.configure(func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 })
		for round := range 3 {
			n := w.node()
			ctx, cancel := context.WithTimeout(w.Context(), time.Second)
			for i := range 60 {
				tenant := fmt.Sprint("t", round, "x", i)
				testkit.Must(w, errOf(n.Create(ctx, row(tenant, fmt.Sprint("a", i), fmt.Sprint("b", i)))))
			}
			n.requests()
			for i := range 60 {
				tenant := fmt.Sprint("t", round, "x", i)
				if i%2 == 0 {
					testkit.Must(w, n.Delete(ctx, key(tenant)))
				} else {
					testkit.Must(w, errOf(n.Put(ctx, row(tenant))))
				}
			}
			cancel()
			if got := len(n.requests()); got > 70 {
				w.Errorf("60 writes that free values have sent %d requests, want about one each", got)
			}
			if round == 1 { // the others store their receipts in a pause
				testkit.Must(w, n.Close())
			}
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
		wantDuplicate(w, "the put", errOf(writer.Put(ctx, row("new", "v"))))
	})
}
