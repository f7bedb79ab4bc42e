package writes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

// paths has each way to write a row that does not exist.
var paths = map[string]func(ctx context.Context, n *node, r *lookedv1.Service) error{
	"Put":    func(ctx context.Context, n *node, r *lookedv1.Service) error { return errOf(n.Put(ctx, r)) },
	"Create": func(ctx context.Context, n *node, r *lookedv1.Service) error { return errOf(n.Create(ctx, r)) },
	"Mutate": func(ctx context.Context, n *node, r *lookedv1.Service) error {
		set := func(*lookedv1.Service, bool) (*lookedv1.Service, error) { return r, nil }
		return errOf(n.Mutate(ctx, key(r.Tenant), set))
	},
	"batch": func(ctx context.Context, n *node, r *lookedv1.Service) error {
		b := n.NewBatch()
		n.PutIn(b, row(r.Tenant+"-beside"))
		n.CreateIn(b, r)
		return b.Commit(ctx)
	},
	"plan": func(ctx context.Context, n *node, r *lookedv1.Service) error { return apply(ctx, n, r, 3) },
	// It has too many rows for a batch.
	"large plan": func(ctx context.Context, n *node, r *lookedv1.Service) error { return apply(ctx, n, r, 1100) },
}

func apply(ctx context.Context, n *node, r *lookedv1.Service, rows int) error {
	all := []*lookedv1.Service{r}
	for i := range rows {
		all = append(all, row(fmt.Sprint(r.Tenant, "x", i), fmt.Sprint(r.Tenant, i)))
	}
	for _, r := range all {
		r.Zone = r.Tenant // a plan takes empty fields for duplicates
	}
	plan, err := n.Plan(ctx, all)
	if err != nil {
		return err
	}
	return errOf(plan.Apply(ctx))
}

func TestALateWriteOfAValueIsRefused(t *testing.T) {
	for name, write := range paths {
		inWorld(t, name, func(w *world) {
			late, other := w.node(), w.node()
			send, result := late.hold(func() error { return write(w.Context(), late, row("late", "v")) })
			testkit.Must(w, write(w.Context(), other, row("first", "v")))
			send()
			wantDuplicate(w, "the later write", <-result)
			w.wantTenants("v", "first")
		})
	}
}

func TestALateRevertIsRefused(t *testing.T) {
	inWorld(t, "", func(w *world) {
		late, other, ctx := w.node(fold.Journal(time.Hour, 1<<20)), w.node(), w.Context()
		good := testkit.Value(late.Put(ctx, row("late", "v")))
		testkit.Value(late.Put(ctx, row("late")))
		w.sleepUntil(2 * epoch)

		send, result := late.hold(func() error {
			toGood := fold.RevertOptions{ToRevision: fold.Seq(good.Seq())}
			return errOf(late.Revert(ctx, looked.ServiceByTenant("late"), toGood))
		})
		testkit.Value(other.Put(ctx, row("first", "v")))
		send()
		wantDuplicate(w, "the revert", <-result)
		w.wantTenants("v", "late", "first")
	})
}

func TestARaceAcrossTheEndOfAnEpoch(t *testing.T) {
	inWorld(t, "", func(w *world) {
		late, other := w.node(), w.node()
		w.sleepUntil(epoch - 100*time.Millisecond)
		send, result := late.hold(func() error { return errOf(late.Put(w.Context(), row("late", "v"))) })
		w.sleepUntil(epoch + 100*time.Millisecond)
		testkit.Value(other.Put(w.Context(), row("first", "v")))
		send()
		wantDuplicate(w, "the write of the earlier epoch", <-result)
		w.wantTenants("v", "first")
	})
}

// Whichever of its values the row has reserved, a rival gets it within a second, and the row is then refused.
func TestAReservationWithoutItsRowIsCancelled(t *testing.T) {
	for _, alias := range []string{"a", "b", "c"} {
		inWorld(t, alias, func(w *world) {
			late, other := w.node(), w.node()
			send, result := late.hold(func() error { return errOf(late.Put(w.Context(), row("late", "a", "b", "c"))) })
			ctx, cancel := context.WithTimeout(w.Context(), time.Second)
			defer cancel()
			testkit.Must(w, errOf(other.Put(ctx, row("first", alias))))
			send()
			wantDuplicate(w, "the write that has reserved it", <-result)
			w.wantTenants(alias, "first")
		})
	}
}

func TestABatchWithAMatchClaimsEachValue(t *testing.T) {
	for _, alias := range []string{"a", "b"} {
		inWorld(t, alias, func(w *world) {
			late, other, ctx := w.node(), w.node(), w.Context()
			send, result := late.hold(func() error { return errOf(late.Put(ctx, row("late", alias))) })
			b := other.NewBatch()
			other.CreateIn(b, row("first", "a", "b"))
			b.Match(fold.Seq(0))
			testkit.Must(w, b.Commit(ctx))
			send()
			wantDuplicate(w, "the later write", <-result)
			w.wantTenants(alias, "first")

			stored, _, err := other.GetRow(ctx, key("first"))
			if got, _ := other.RevIn(b, key("first")); got != stored.Rev || err != nil {
				w.Errorf("the batch reports the revision %v, and its row has %v (%v)", got, stored.Rev, err)
			}
		})
	}
}

func TestAPutDoesNotTakeBackAValueThatHasMoved(t *testing.T) {
	inWorld(t, "", func(w *world) {
		late, other, ctx := w.node(), w.node(), w.Context()
		testkit.Value(late.Put(ctx, row("late", "v")))
		w.sleepUntil(2 * epoch)

		send, result := late.hold(func() error { return errOf(late.Put(ctx, row("late", "v"))) })
		testkit.Value(other.Put(ctx, row("late")))
		testkit.Value(other.Put(ctx, row("next", "v")))
		send()
		wantDuplicate(w, "the put", <-result)
		w.wantTenants("v", "late", "next")
	})
}

func TestAPutThatKeepsItsValueGetsNoConflict(t *testing.T) {
	inWorld(t, "", func(w *world) {
		late, other, ctx := w.node(), w.node(), w.Context()
		testkit.Value(late.Put(ctx, row("a", "v")))
		send, result := late.hold(func() error { return errOf(late.Put(ctx, row("a", "v"))) })
		testkit.Value(other.Put(ctx, row("a", "v")))
		send()
		testkit.Must(w, <-result)
	})
}

// makeBusy has each of a put's first attempts miss the row's revision, so that it reserves the value for the row.
func makeBusy(w *world, busy, other *node) {
	ctx := w.Context()
	testkit.Value(busy.Put(ctx, row("busy", "v")))
	send, result := busy.hold(func() error { return errOf(busy.Put(ctx, row("busy", "v"))) })
	testkit.Value(other.Put(ctx, row("busy", "v")))
	sendAgain, _ := busy.hold(func() error { send(); <-ctx.Done(); return nil })
	testkit.Value(other.Put(ctx, row("busy", "v")))
	sendAgain()
	testkit.Must(w, <-result)
}

func TestThePutsOfABusyRowNeedNoCondition(t *testing.T) {
	inWorld(t, "", func(w *world) {
		busy, other, ctx := w.node(), w.node(), w.Context()
		makeBusy(w, busy, other)
		busy.requests()

		send, result := busy.hold(func() error { return errOf(busy.Put(ctx, row("busy", "v"))) })
		testkit.Value(other.Put(ctx, row("busy")))
		taken := make(chan error, 1)
		go func() { taken <- errOf(other.Put(ctx, row("next", "v"))) }()
		time.Sleep(time.Second)
		send()
		testkit.Must(w, <-result)
		if got := busy.requests(); !slices.Equal(got, []string{subject("busy")}) {
			w.Errorf("the put has sent %q, want only its row", got)
		}
		wantDuplicate(w, "the put of another row", <-taken)
		w.wantTenants("v", "busy")
	})
	inWorld(t, "and its value can move", func(w *world) {
		busy, other, ctx := w.node(), w.node(), w.Context()
		makeBusy(w, busy, other)
		testkit.Value(other.Put(ctx, row("busy")))
		testkit.Value(other.Put(ctx, row("next", "v")))
		wantDuplicate(w, "a put of the busy row", errOf(busy.Put(ctx, row("busy", "v"))))
		w.wantTenants("v", "busy", "next")
	})
}

// The check of a batch leaves out the rows that it writes. If the batch fails, one of those may still have the value.
func TestAFailedBatchReservesNoValueForLaterPuts(t *testing.T) {
	inWorld(t, "", func(w *world) {
		busy, other, ctx := w.node(), w.node(), w.Context()
		testkit.Value(busy.Put(ctx, row("busy", "v")))
		b := busy.NewBatch()
		busy.PutIn(b, row("busy", "v"))
		busy.UpdateIn(b, row("next"), testkit.Value(busy.Put(ctx, row("next"))))

		// The batch misses the row twice, and then looks for the end of the value's chain.
		send, result := busy.hold(func() error { return b.Commit(ctx) })
		for _, next := range []string{subject("busy"), "$KV.test._fold.check.u"} {
			testkit.Value(other.Put(ctx, row("busy", "v")))
			sendEarlier := send
			send, _ = busy.holdAt(next, func() error { sendEarlier(); time.Sleep(time.Minute); return nil })
		}
		testkit.Value(other.Put(ctx, row("busy")))
		testkit.Value(other.Put(ctx, row("next", "v")))
		send()
		if err := <-result; !errors.Is(err, fold.ErrConflict) {
			w.Fatalf("the batch: got %v, want a conflict", err)
		}

		wantDuplicate(w, "a put of the busy row", errOf(busy.Put(ctx, row("busy", "v"))))
		w.wantTenants("v", "busy", "next")
	})
}

func TestAFreedValueCanBeTakenAtOnce(t *testing.T) {
	inWorld(t, "", func(w *world) {
		writers := []looked.ServiceWriter{w.node().ServiceWriter, w.node().ServiceWriter, w.writer().ServiceWriter}
		var tenants []string
		for i := range 12 {
			w.sleepUntil(time.Duration(i) * epoch / 4) // also at the beginning of an epoch
			tenants = append(tenants, fmt.Sprint("t", i))
			ctx, cancel := context.WithTimeout(w.Context(), 400*time.Millisecond)
			testkit.Must(w, errOf(writers[i%3].Create(ctx, row(tenants[i], "v", "w"))))
			testkit.Must(w, writers[i%3].Delete(ctx, key(tenants[i])))
			cancel()
		}
		w.wantTenants("v", tenants...)
	})
}

func TestOneOfManyRacersWins(t *testing.T) {
	inWorld(t, "", func(w *world) {
		writers := []looked.ServiceWriter{
			w.node().ServiceWriter, w.node().ServiceWriter, w.writer().ServiceWriter,
			w.node(fold.Scope(looked.ServiceByTenant("elsewhere").String())).ServiceWriter,
		}
		for round := range 20 {
			var all sync.WaitGroup
			errs := make([]error, len(writers))
			for i, writer := range writers {
				tenant := fmt.Sprint("t", round, "x", i)
				r := row(tenant, fmt.Sprint("a", round), fmt.Sprint("b", round), fmt.Sprint(round, i))
				all.Go(func() { errs[i] = errOf(writer.Create(w.Context(), r)) })
			}
			all.Wait()
			errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, fold.ErrDuplicate) })
			if len(errs) != 1 || errs[0] != nil {
				w.Fatalf("round %d: apart from duplicates, the writes return %v, want one nil", round, errs)
			}
		}
	})
}

func TestALostAttemptIsRepeatedInTheNextEpoch(t *testing.T) {
	lose := func(w *world, n *node) <-chan error {
		w.sleepUntil(epoch - 10*time.Millisecond)
		_, result := n.hold(func() error { return errOf(n.Create(w.Context(), row("lost", "v"))) })
		w.sleepUntil(epoch + 10*time.Millisecond)
		return result
	}
	inWorld(t, "alone", func(w *world) {
		result := lose(w, w.node())
		testkit.Must(w, w.server.DropClients())
		testkit.Must(w, <-result)
		w.wantTenants("v", "lost")
	})
	inWorld(t, "after a rival", func(w *world) {
		n, other := w.node(), w.node()
		result := lose(w, n)
		testkit.Value(other.Put(w.Context(), row("first", "v")))
		testkit.Must(w, w.server.DropClients())
		if err := <-result; !errors.Is(err, fold.ErrOutcomeUnknown) || errors.Is(err, fold.ErrDuplicate) {
			w.Errorf("got %v, want only an unknown outcome", err)
		}
		w.wantTenants("v", "first")
	})
}

func TestARaceThroughAMirror(t *testing.T) {
	inWorld(t, "", func(w *world) {
		mirror := jetstream.KeyValueConfig{Bucket: "site", Mirror: &jetstream.StreamSource{Name: "test"}}
		testkit.Value(w.js.CreateKeyValue(w.Context(), mirror))
		late, other := w.node(func(c *fold.Config) { c.BucketName = "site" }), w.node()
		send, result := late.hold(func() error { return errOf(late.Create(w.Context(), row("late", "v"))) })
		testkit.Value(other.Create(w.Context(), row("first", "v")))
		send()
		wantDuplicate(w, "the write at the site", <-result)
		w.wantTenants("v", "first")
	})
}
