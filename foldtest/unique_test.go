package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	indexed "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	matched "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	nestedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1"
	nested "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1/nestedv1fold"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func hostWith(name, cert string) *indexedv1.Host {
	return &indexedv1.Host{Region: "eu", Name: name, Cert: []byte(cert)}
}

func hostKey(name string) indexed.HostKey { return indexed.HostKey{Region: "eu", Name: name} }

func errorOf[T any](_ T, err error) error { return err }

func wantDuplicate(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, fold.ErrDuplicate) || !errors.As(err, new(*fold.Rejection)) {
		t.Errorf("%s: got %v, want a *Rejection that matches ErrDuplicate", what, err)
	}
}

func wantRowWith(t *testing.T, db *fold.DB[indexed.TestTables], cert, want string) {
	t.Helper()
	row, _, err := db.Tables.Host.GetByCert(t.Context(), []byte(cert))
	if got := row.Value.GetName(); got != want || err != nil {
		t.Errorf("the certificate %q belongs to %q (%v), want %q", cert, got, err, want)
	}
}

func TestEachWriteRefusesADuplicate(t *testing.T) {
	db, ctx := foldtest.Open(t, indexed.Test), t.Context()
	hosts := db.Tables.Host
	testkit.Value(hosts.Put(ctx, hostWith("first", "swordfish")))
	rev := testkit.Value(hosts.Put(ctx, hostWith("b", "own")))

	batch := db.NewBatch()
	hosts.PutIn(batch, hostWith("c", "other"))
	hosts.PutIn(batch, hostWith("d", "swordfish"))
	twice := db.NewBatch()
	hosts.PutIn(twice, hostWith("c", "other"))
	hosts.PutIn(twice, hostWith("d", "other"))
	for what, err := range map[string]error{
		"Put":    errorOf(hosts.Put(ctx, hostWith("b", "swordfish"))),
		"Create": errorOf(hosts.Create(ctx, hostWith("c", "swordfish"))),
		"Update": errorOf(hosts.Update(ctx, hostWith("b", "swordfish"), rev)),
		"Mutate": errorOf(hosts.Mutate(ctx, hostKey("b"), func(*indexedv1.Host, bool) (*indexedv1.Host, error) {
			return hostWith("b", "swordfish"), nil
		})),
		"a batch":             batch.Commit(ctx),
		"two rows of a batch": twice.Commit(ctx),
	} {
		wantDuplicate(t, what, err)
		if text := fmt.Sprint(err); strings.Contains(text, "swordfish") || strings.Contains(text, "first") {
			t.Errorf("%s: the error %q names the value or its row", what, text)
		}
	}
	wantRowWith(t, db, "swordfish", "first")
	wantRowWith(t, db, "own", "b")
	wantRowWith(t, db, "other", "")
}

func TestAUniqueValueCanMove(t *testing.T) {
	db, ctx := foldtest.Open(t, indexed.Test), t.Context()
	hosts := db.Tables.Host
	testkit.Value(hosts.Put(ctx, hostWith("a", "1")))
	testkit.Value(hosts.Put(ctx, hostWith("a", "1")))
	testkit.Value(hosts.Put(ctx, hostWith("b", "2")))

	swap := db.NewBatch()
	hosts.PutIn(swap, hostWith("a", "2"))
	hosts.PutIn(swap, hostWith("b", "1"))
	testkit.Must(t, swap.Commit(ctx))
	wantRowWith(t, db, "1", "b")

	testkit.Must(t, hosts.Delete(ctx, hostKey("b")))
	testkit.Value(hosts.Put(ctx, hostWith("c", "1")))
	wantRowWith(t, db, "1", "c")
}

func TestAnExistingDuplicateStaysEditable(t *testing.T) {
	db, ctx := foldtest.Open(t, indexed.Test), t.Context()
	testkit.Value(db.Tables.Host.Put(ctx, hostWith("a", "1")))
	testkit.Value(db.With(fold.AllowDuplicates()).Host.Put(ctx, hostWith("b", "1")))

	edited := hostWith("b", "1")
	edited.NodeId = "n"
	testkit.Value(db.Tables.Host.Put(ctx, edited))
	wantDuplicate(t, "a third row", errorOf(db.Tables.Host.Put(ctx, hostWith("c", "1"))))
}

func TestOneOfANodesRacingWritesGetsTheValue(t *testing.T) {
	db := foldtest.Open(t, indexed.Test)
	for round := range 20 {
		var writers sync.WaitGroup
		var winners atomic.Int32
		for i := range 8 {
			writers.Go(func() {
				_, err := db.Tables.Host.Put(t.Context(), hostWith(fmt.Sprint(round, "-", i), fmt.Sprint(round)))
				if err == nil {
					winners.Add(1)
				} else {
					wantDuplicate(t, "a racing write", err)
				}
			})
		}
		writers.Wait()
		if got := winners.Load(); got != 1 {
			t.Fatalf("%d of 8 writes have succeeded, want 1", got)
		}
	}
}

func TestAnEvictedRowKeepsItsUniqueValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "test", Limits: kvtest.Limits{MaxAge: keptMaxAge, AllowTTL: true}})
		db, ctx := foldtest.Open(t, indexed.Test, onBucket(log), fold.KeepEvictedRows()), t.Context()
		testkit.Value(db.Tables.Host.Put(ctx, hostWith("kept", "1")))
		testkit.Value(db.With(fold.WithTTL(time.Second)).Host.Put(ctx, hostWith("ended", "2")))
		time.Sleep(2 * keptMaxAge)

		wantDuplicate(t, "the value of a kept row", errorOf(db.Tables.Host.Put(ctx, hostWith("a", "1"))))
		testkit.Value(db.Tables.Host.Put(ctx, hostWith("a", "2")))
	})
}

// The bucket accepts a Create of a row whose TTL has ended, although the node still serves that row.
func TestACreateOfARowBeyondItsTTLIsChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := kvtest.NewLog(kvtest.Options{Bucket: "leases", Limits: kvtest.Limits{AllowTTL: true}})
		db, ctx := foldtest.Open(t, matched.Leases, onBucket(log)), t.Context()
		testkit.Value(db.With(fold.WithTTL(time.Second)).Seat.Put(ctx, &matchedv1.Seat{Name: "a", Holder: "ann"}))
		testkit.Value(db.Tables.Seat.Put(ctx, &matchedv1.Seat{Name: "b", Holder: "bob"}))
		time.Sleep(time.Hour)

		wantDuplicate(t, "Create", errorOf(db.Tables.Seat.Create(ctx, &matchedv1.Seat{Name: "a", Holder: "bob"})))
	})
}

// readCounter counts the reads of single keys.
type readCounter struct {
	*kvtest.Log
	reads atomic.Int32
}

func (c *readCounter) Entry(ctx context.Context, key string) (kv.Entry, error) {
	c.reads.Add(1)
	return c.Log.Entry(ctx, key)
}

func TestOnlyARefusalReadsTheBucket(t *testing.T) {
	log := &readCounter{Log: kvtest.NewLog(kvtest.Options{Bucket: "test"})}
	db := foldtest.Open(t, indexed.Test, onBucket(log))
	for i := range 10 {
		testkit.Value(db.Tables.Host.Put(t.Context(), hostWith(fmt.Sprint(i%5), fmt.Sprint(i))))
	}
	if got := log.reads.Load(); got != 0 {
		t.Errorf("ordinary writes have read %d keys, want none", got)
	}
	wantDuplicate(t, "Put", errorOf(db.Tables.Host.Put(t.Context(), hostWith("a", "9"))))
	if got := log.reads.Load(); got != 2 {
		t.Errorf("a refusal has read %d keys, want the two rows", got)
	}
}

func TestAnEmptyValueIsNoValue(t *testing.T) {
	blobs, ctx := foldtest.Open(t, indexed.Test).Tables.Blob, t.Context()
	for _, id := range []string{"a", "b"} {
		testkit.Value(blobs.PutAt(ctx, indexed.BlobKey{ID: id}, &indexedv1.Blob{}))
		if row, ok, err := blobs.GetByText(ctx, ""); ok || err != nil {
			t.Errorf("the empty text finds %v (%v), want no row", row.Key, err)
		}
	}
}

func TestAnEmptySecretFindsNoRowEvenIfItIsSet(t *testing.T) {
	db, ctx := foldtest.Open(t, nested.Guide, fold.Resident(nested.ClientDesc)), t.Context()
	revoked := func(name string) *nestedv1.Client {
		return &nestedv1.Client{Name: name, Tokens: []*nestedv1.Client_Token{{TokenHash: []byte{}}}}
	}
	for _, name := range []string{"a", "b"} {
		testkit.Value(db.Tables.Client.Put(ctx, revoked(name)))
		_, isPeeked := db.Tables.Client.PeekByToken(nil)
		if _, ok, err := db.Tables.Client.GetByToken(ctx, nil); ok || isPeeked || err != nil {
			t.Errorf("Get finds a row: %t (%v), and Peek: %t; want none", ok, err, isPeeked)
		}
	}
	testkit.Value(db.Tables.Client.Plan(ctx, []*nestedv1.Client{revoked("c"), revoked("d")}))
}

func TestAUniqueValueThatIsOnlyInTheKey(t *testing.T) {
	leases := foldtest.Open(t, matched.Leases).Tables.Lease
	testkit.Value(leases.Put(t.Context(), &matchedv1.Lease{Tenant: "a", Domain: "shop"}))
	wantDuplicate(t, "Put", errorOf(leases.Put(t.Context(), &matchedv1.Lease{Tenant: "b", Domain: "shop"})))
}
