package healing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/bulk"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// The nodes in this file have no option for artifacts, unless a test gives one. The sleeps are on virtual time.

type itemDB = fold.DB[lifev1fold.EdgeTables]

// plainFleet is a bucket with a max age.
type plainFleet struct {
	*testing.T
	ctx    context.Context
	server *natstest.Server
	js     jetstream.JetStream
}

// withPlainFleet runs a test in an account with the limits, on a bucket whose first node has the rows a.0 to a.2.
func withPlainFleet(t *testing.T, limits string, test func(f *plainFleet, first *itemDB)) {
	natstest.Virtual(t, func(t *testing.T) {
		configure := func(o *server.Options) { testkit.Must(t, o.ProcessConfigString(accountWith(limits))) }
		f := &plainFleet{T: t, ctx: testkit.Within(t, 5*time.Hour)}
		f.server = natstest.New(t, natstest.Options{Tune: configure})
		f.js = testkit.Value(jetstream.New(f.connect()))

		first := f.open(t.TempDir(), fold.CreateBucket(fold.BucketConfig{MaxAge: keptAge}))
		f.put(first, "a", 3, "")
		test(f, first)
	})
}

func (f *plainFleet) connect() *nats.Conn {
	nc := testkit.Value(f.server.Connect(nats.MaxReconnects(-1)))
	f.Cleanup(nc.Close)
	return nc
}

func onVirtualTime(c *fold.Config) {
	c.HTTP.NoSocket = true
	c.Store.Memory = &pebblestore.Memory{Bytes: 4 << 20}
}

func openIn[T any](f *plainFleet, dir string, schema fold.Schema[T], opts ...fold.Option) *fold.DB[T] {
	f.Helper()
	opts = append(opts, nodetest.Log(f.T), nodetest.NoBallast, onVirtualTime)
	opts = append(opts, fold.KeepEvictedRows())
	db, err := fold.Open(f.ctx, f.connect(), dir, schema, opts...)
	testkit.Must(f.T, err)
	f.Cleanup(func() { testkit.Must(f.T, db.Close()) })
	return db
}

func (f *plainFleet) open(dir string, opts ...fold.Option) *itemDB {
	f.Helper()
	return openIn(f, dir, lifev1fold.Edge, opts...)
}

func itemKey(group string, id int) lifev1fold.ItemKey {
	return lifev1fold.ItemKey{Group: group, ID: fmt.Sprint(id)}
}

func (f *plainFleet) put(db *itemDB, group string, rows int, secret string) {
	for id := range rows {
		item := &lifev1.Item{Group: group, Id: fmt.Sprint(id), Stamp: "old", Padding: secret}
		testkit.Value(db.Tables.Item.Put(f.ctx, item))
	}
}

func (f *plainFleet) age() { time.Sleep(2 * keptAge) }

func (f *plainFleet) wantRows(db *itemDB, want uint64) {
	f.Helper()
	if got := testkit.Value(db.Tables.Item.Count(f.ctx, lifev1fold.ItemAll())); got != want {
		f.Errorf("the node has %d rows, want %d", got, want)
	}
}

// wantReady checks the strict rule and the default probe.
func (f *plainFleet) wantReady(n *fold.Node, want bool) {
	f.Helper()
	code, page := nodetest.Get(n, "/readyz")
	if err := n.Status().Ready(); (err == nil) != want || (code == http.StatusOK) != want {
		f.Fatalf("Ready returns %v and /readyz answers %d %s; want ready: %t", err, code, page, want)
	}
}

// streamsWith returns the streams that have a message with the text.
func (f *plainFleet) streamsWith(text string) (found []string) {
	for info := range f.js.ListStreams(f.ctx).Info() {
		stream := testkit.Value(f.js.Stream(f.ctx, info.Config.Name))
		for seq := info.State.FirstSeq; seq <= info.State.LastSeq; seq++ {
			if m, err := stream.GetMsg(f.ctx, seq); err == nil && bytes.Contains(m.Data, []byte(text)) {
				found = append(found, info.Config.Name)
				break
			}
		}
	}
	return found
}

// aSecret does not compress, so that a search finds it in a store's files.
const aSecret = "Zq8x1Lw0pV7mK3sT"

func TestANewNodeGetsTheRowsWithoutStorageInNATS(t *testing.T) {
	elsewhere := func(f *plainFleet) fold.Option {
		return fold.Artifacts(testkit.Value(dir.Open(f.TempDir(), dir.Options{})))
	}
	for name, option := range map[string]func(*plainFleet) fold.Option{
		"on disk":                  func(*plainFleet) fold.Option { return nil },
		"in memory":                func(*plainFleet) fold.Option { return fold.InMemory() },
		"with artifacts elsewhere": elsewhere,
	} {
		t.Run(name, func(t *testing.T) {
			withPlainFleet(t, "max_streams: 1", func(f *plainFleet, first *itemDB) {
				f.put(first, "large", 40, strings.Repeat(aSecret, 4<<10)) // several pages
				f.age()

				second := f.open(f.TempDir(), option(f))
				f.wantRows(second, 43)
				f.wantReady(second.Node, true)
				if s, copies := second.Status(), f.streamsWith(aSecret); s.Owed != "" || len(copies) > 0 {
					f.Errorf("the pending audit is %q, and streams %v have a row; want neither", s.Owed, copies)
				}

				testkit.Must(f.T, first.Close())
				f.wantRows(f.open(f.TempDir()), 43)
			})
		})
	}
}

func TestAReturningNodeGetsWhatItMissed(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		away := f.TempDir()
		testkit.Must(f.T, f.open(away).Close())
		testkit.Must(f.T, first.Tables.Item.Delete(f.ctx, itemKey("a", 0)))
		f.put(first, "b", 2, "")
		f.age()

		back := f.open(away)
		testkit.Must(f.T, back.Sync(f.ctx))
		f.wantRows(back, 4)
		if _, found, _ := back.Tables.Item.Get(f.ctx, itemKey("a", 0)); found || back.Status().Unconfirmed != 0 {
			f.Errorf("the deleted row is served: %t, and %d are unconfirmed; want neither",
				found, back.Status().Unconfirmed)
		}
	})
}

func TestPagesStayWithinAScope(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.put(first, "b", 2, aSecret)
		f.age()
		ofA, ofB := fold.Scope("item.a."), fold.Scope("item.b.")
		tenant := f.TempDir()
		f.wantRows(f.open(tenant, ofA), 3)
		time.Sleep(time.Second)
		err := filepath.WalkDir(tenant, func(path string, _ fs.DirEntry, err error) error {
			if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(aSecret)) {
				f.Errorf("%s has the secret of another scope", path)
			}
			return err
		})
		testkit.Must(f.T, err)

		testkit.Must(f.T, first.Close())
		time.Sleep(2 * time.Minute)
		f.wantRows(f.open(f.TempDir(), ofA), 3)
		f.begin(f.TempDir(), ofB).wantWaiting("have kept rows")
	})
}

func TestACompactedDeleteBringsNoRowBack(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.age()
		f.put(first, "b", 1, "")
		f.open(f.TempDir())

		testkit.Must(f.T, first.Tables.Item.Delete(f.ctx, itemKey("a", 0)))
		bucket := testkit.Value(f.js.KeyValue(f.ctx, "edge"))
		testkit.Must(f.T, bucket.PurgeDeletes(f.ctx, jetstream.DeleteMarkersOlderThan(-1)))
		third := f.open(f.TempDir())
		f.wantServed(third, "a", false)
		f.wantRows(third, 3)
	})
}

func TestAProgramWithOtherTablesPassesAllRowsOn(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		other := openIn(f, f.TempDir(), pairsv1fold.Edge)
		f.age()
		testkit.Must(f.T, first.Close())

		log := testkit.Value(core.Follower(other.Fold).Log().Info(f.ctx))
		q := &kept.Question{Old: kept.SurelyEvicted(log), Prefix: "item."}
		answer, err := core.Follower(other.Fold).Log().(bulk.Bucket).Bulk().(kept.Nodes).Asker(log, nil)(f.ctx, q)
		if len(answer.Rows) != 3 || err != nil {
			f.Errorf("the node tells of %d items and %v, want 3", len(answer.Rows), err)
		}
		f.wantRows(f.open(f.TempDir()), 3)
	})
}

func TestANodeInMemoryCreatesNoRowThatANewLimitHasJustEvicted(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		testkit.Must(f.T, first.Close())
		config := testkit.Value(f.js.Stream(f.ctx, "KV_edge")).CachedInfo().Config
		unlimited := config
		unlimited.MaxAge = 0
		testkit.Must(f.T, f.js.DeleteKeyValue(f.ctx, "edge"))
		stream := testkit.Value(f.js.CreateStream(f.ctx, unlimited))
		db := f.open("", fold.InMemory())
		f.put(db, "a", 1, "")
		f.age()

		testkit.Value(f.js.UpdateStream(f.ctx, config))
		for testkit.Value(stream.Info(f.ctx)).State.Msgs > 0 {
			time.Sleep(time.Millisecond)
		}
		_, err := db.Tables.Item.Create(f.ctx, &lifev1.Item{Group: "a", Id: "0", Stamp: "new"})
		if !errors.Is(err, fold.ErrConflict) {
			f.Errorf("Create returns %v, want a conflict", err)
		}
	})
}

func TestANewNodeDoesNotReplaceALostBucket(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		testkit.Must(f.T, f.js.DeleteKeyValue(f.ctx, "edge"))
		time.Sleep(15 * time.Second)

		create := fold.CreateBucket(fold.BucketConfig{})
		_, err := fold.Open(f.ctx, f.connect(), f.TempDir(), lifev1fold.Edge, create, nodetest.Log(f.T), onVirtualTime)
		if err == nil || !strings.Contains(fold.Hint(err), "fold recover") {
			f.Fatalf("Open returns %v with the hint %q, want a refusal that names fold recover", err, fold.Hint(err))
		}
		if streams := testkit.Value(f.js.AccountInfo(f.ctx)).Streams; streams != 0 {
			f.Errorf("the account has %d streams, want none", streams)
		}

		testkit.Must(f.T, first.Close())
		f.wantRows(f.open(f.TempDir(), create), 0)
	})
}

func TestServersPassRowsOnWithThePrintedRoles(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		server := natstest.NewProcess(t, v, usersOfRoles(t, "owner", "writer", "reader"))
		p := newExporters(t, server.URL(), nats.UserInfo("admin", "p"))
		p.option = nil
		node := func(user string) *nodetest.DB {
			return testkit.Value(p.open(p.connect(nats.UserInfo(user, "p")), t.TempDir()))
		}

		p.put(0, peerRows)
		owner := node("owner")
		p.evict(owner)
		writer := node("writer")
		p.wantRows(writer, peerRows, 0)

		testkit.Must(t, owner.Close())
		p.put(peerRows, peerRows+1)
		p.evict(writer)
		p.wantRows(node("reader"), peerRows+1, 0)
	})
}

// A program may treat any error on its connection as fatal, and its user may have been made for an earlier release.
func TestDeniedQuestionsReachNoErrorHandler(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		denied := &server.SubjectPermission{Deny: []string{"_FOLD.>", "$JS.API.STREAM.INFO.KV_edge-fleet"}}
		limited := &server.User{Username: "n", Permissions: &server.Permissions{Publish: denied, Subscribe: denied}}
		s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Users = []*server.User{limited} }})
		report := func(_ *nats.Conn, _ *nats.Subscription, err error) { t.Errorf("got %v, want no error", err) }
		ctx, create := testkit.Within(t, time.Hour), fold.CreateBucket(fold.BucketConfig{MaxAge: keptAge})

		for id := range 2 {
			nc := testkit.Value(s.Connect(nats.UserInfo("n", ""), nats.ErrorHandler(report)))
			defer nc.Close()
			options := []fold.Option{create, nodetest.Log(t), nodetest.NoBallast, onVirtualTime}
			options = append(options, fold.KeepEvictedRows())
			db := testkit.Value(fold.Open(ctx, nc, t.TempDir(), lifev1fold.Edge, options...))
			defer func() { testkit.Must(t, db.Close()) }()
			testkit.Value(db.Tables.Item.Put(ctx, &lifev1.Item{Group: "a", Id: fmt.Sprint(id)}))
			time.Sleep(2*keptAge + 2*time.Minute)
		}
	})
}

func TestANodeInAnotherAccountGetsAndHoldsRows(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	server := natstest.NewProcess(t, natstest.Newest, twoAccounts(t, "reader"))
	admin := nats.UserInfo("admin", "p")
	p := newExporters(t, server.URL(), admin)
	p.option = nil
	p.put(0, peerRows)
	first := testkit.Value(p.open(p.connect(admin), t.TempDir()))
	p.evict(first)

	imported := func(c *fold.Config) { c.Domain = "data" }
	second := testkit.Value(p.open(p.connect(nats.UserInfo("node", "p")), t.TempDir(), imported))
	p.wantRows(second, peerRows, 0)

	testkit.Must(t, first.Close())
	testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), "test"))
	testkit.Eventually(t, "the node answers that it holds the rows", func() bool {
		err := peers.CheckNoSurvivor(testkit.Context(t), p.js, "test", peers.Domains{}, 0)
		return errors.As(err, new(*peers.HeldError))
	})
}
