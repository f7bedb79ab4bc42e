package writes

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	looked "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The sleeps in this file are on virtual time.

const shortAge = 20 * time.Second

// withEvictedRows returns a node that keeps the rows of some tenants, each with the alias of its name.
func (w *world) withEvictedRows(tenants ...string) (*node, []looked.ServiceRev) {
	w.configure(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = shortAge, shortAge })
	keeper := w.node(fold.KeepEvictedRows())
	var revs []looked.ServiceRev
	for _, tenant := range tenants {
		revs = append(revs, testkit.Value(keeper.Put(w.Context(), row(tenant, tenant))))
	}
	time.Sleep(5 * shortAge)
	return keeper, revs
}

func addAlias(s *lookedv1.Service, _ bool) (*lookedv1.Service, error) {
	s.Aliases = append(s.Aliases, s.GetTenant()+"-new")
	return s, nil
}

func (n *node) wantAliases(w *world, tenant string, want ...string) {
	w.Helper()
	testkit.Must(w, n.Sync(w.Context()))
	got, _, err := n.Get(w.Context(), key(tenant))
	if err != nil || !slices.Equal(got.GetAliases(), want) {
		w.Errorf("%s has the aliases %q (%v), want %q", tenant, got.GetAliases(), err, want)
	}
}

func TestAWriterThatLacksAnEvictedRowAsksTheNodes(t *testing.T) {
	for name, open := range map[string]func(w *world) looked.ServiceWriter{
		"without a store": func(w *world) looked.ServiceWriter { return w.writer().ServiceWriter },
		"outside its scope": func(w *world) looked.ServiceWriter {
			return w.node(fold.KeepEvictedRows(), fold.Scope(looked.ServiceByTenant("own").String())).ServiceWriter
		},
		"after the limit was removed": func(w *world) looked.ServiceWriter {
			w.configure(func(c *jetstream.StreamConfig) { c.MaxAge = 0 })
			time.Sleep(time.Minute)
			return w.writer().ServiceWriter
		},
	} {
		inWorld(t, name, func(w *world) {
			keeper, revs := w.withEvictedRows("update", "delete", "create", "mutate", "plan")
			writer, ctx := open(w), w.Context()

			if _, err := writer.Create(ctx, row("create")); !errors.Is(err, kv.ErrKeyExists) {
				w.Errorf("Create of an evicted row: got %v, want ErrKeyExists", err)
			}
			testkit.Must(w, errOf(writer.Update(ctx, row("update", "u"), revs[0])))
			testkit.Must(w, writer.Delete(ctx, key("delete"), fold.At(revs[1])))
			testkit.Must(w, errOf(writer.Mutate(ctx, key("mutate"), addAlias)))
			testkit.Must(w, errOf(writer.Mutate(ctx, key("fresh"), addAlias)))
			planned := row("plan", "p")
			planned.Zone = "own" // a plan takes no unset value for free
			plan := testkit.Value(writer.Plan(ctx, []*lookedv1.Service{planned}))
			if plan.Changed != 1 {
				w.Errorf("the plan changes %d rows and adds %d, want it to change one", plan.Changed, plan.Added)
			}
			testkit.Must(w, errOf(plan.Apply(ctx)))

			keeper.wantAliases(w, "create", "create")
			keeper.wantAliases(w, "update", "u")
			keeper.wantAliases(w, "delete")
			keeper.wantAliases(w, "mutate", "mutate", "mutate-new")
			keeper.wantAliases(w, "fresh", "fresh-new")
			keeper.wantAliases(w, "plan", "p")
		})
	}
}

func TestAMarkerStopsAWriterThatNoNodeAnswers(t *testing.T) {
	for _, maxAge := range []time.Duration{shortAge, 0} {
		inWorld(t, "max age "+maxAge.String(), func(w *world) {
			keeper, _ := w.withEvictedRows("old")
			testkit.Must(w, keeper.Close())
			w.configure(func(c *jetstream.StreamConfig) { c.MaxAge = maxAge })

			writer := w.writer()
			_, err := writer.Mutate(w.Context(), key("old"), addAlias)
			if !errors.Is(err, fold.ErrNotWritten) || !strings.Contains(fold.Hint(err), "run a node") {
				w.Errorf("got %v with the hint %q, want ErrNotWritten, and advice to run a node", err, fold.Hint(err))
			}
			testkit.Must(w, errOf(writer.Put(w.Context(), row("old"))))
		})
	}
}

func TestAWriterRarelyAsksIfNobodyKeepsRows(t *testing.T) {
	for _, maxAge := range []time.Duration{shortAge, 0} {
		inWorld(t, "max age "+maxAge.String(), func(w *world) {
			w.configure(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = maxAge, shortAge })
			writer := w.writer()
			testkit.Value(writer.Put(w.Context(), row("old")))
			time.Sleep(2 * shortAge)

			ctx, cancel := context.WithTimeout(w.Context(), time.Second)
			defer cancel()
			testkit.Value(writer.Create(ctx, row("first")))
			writer.requests()
			testkit.Value(writer.Create(ctx, row("second")))
			if got, want := writer.requests(), []string{subject("second")}; !slices.Equal(got, want) {
				w.Errorf("the second create sends %q, want %q", got, want)
			}
		})
	}
}

func TestASlowHookHoldsUpNoCreateOfANewKey(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.configure(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates, c.AllowMsgTTL = shortAge, shortAge, true })
		writer, created := w.writer(), make(chan error, 1)
		keeper := w.node(fold.KeepEvictedRows(), fold.Follow(func(ctx context.Context, c fold.Changes) error {
			for _, e := range fold.Events(c, looked.ServiceDesc) {
				if e.Key == key("trigger") {
					created <- errOf(writer.Create(ctx, row("derived")))
				}
			}
			return nil
		}, looked.ServiceDesc))
		testkit.Value(keeper.Put(w.Context(), row("old")))
		time.Sleep(5 * shortAge)

		testkit.Value(writer.Put(w.Context(), row("trigger")))
		if err := <-created; err != nil {
			w.Errorf("a create from the hook of the only keeper: got %v, want nil", err)
		}
	})
}

func TestAQuestionForKeptRowsIsRepeatedIfItsAnswerIsLost(t *testing.T) {
	inWorld(t, "", func(w *world) {
		w.withEvictedRows("old")
		var questions atomic.Int32
		nc := testkit.Value(natstest.Connect(w.server.URL(), w.server.Tap(func(c net.Conn, p []byte) (int, error) {
			if bytes.Contains(p, []byte(kept.RowsOfComplete)) && questions.Add(1) <= 3 {
				return c.Write(bytes.ReplaceAll(p, []byte("PUB _FOLD.test.export."), []byte("PUB _FOLD.test.silent.")))
			}
			return c.Write(p)
		}, nil)))
		w.Cleanup(nc.Close)
		testkit.Value(nc.Subscribe("_FOLD.test.silent.*", func(*nats.Msg) {}))
		js := testkit.Value(jetstream.New(nc))
		writer := looked.NewServiceWriter(testkit.Value(natskv.Bind(w.Context(), js, "test", natskv.BucketConfig{})))

		ctx, cancel := context.WithTimeout(w.Context(), 2*time.Second)
		defer cancel()
		if _, err := writer.Create(ctx, row("new")); err != nil || questions.Load() < 4 {
			w.Errorf("got %v after %d questions, want nil after the fourth", err, questions.Load())
		}
	})
}

func TestASoleWriterCanMatchItsLastBatchAfterFreeingAValue(t *testing.T) {
	inWorld(t, "", func(w *world) {
		n, last := w.node(), fold.Revision(fold.Seq(0))
		for i, aliases := range [][]string{{"a", "b"}, {"a"}, {"a"}} {
			b := n.NewBatch()
			n.PutIn(b, row("first", aliases...))
			b.Match(last)
			if err := b.Commit(w.Context()); err != nil {
				w.Fatalf("batch %d: got %v, want nil", i, err)
			}
			last = b.Revision()
		}
	})
}
