package healing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/core"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/node/heal"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/pairs/v1/pairsv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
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

// fewStreams are the limits of an account in which no node hands its store over.
const fewStreams = "max_streams: 5"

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

// grow makes a node's store too large for a hand-over, and returns the number of rows that it has added.
func (f *plainFleet) grow(db *itemDB) uint64 {
	const rows = 90
	noise := make([]byte, 450<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	f.put(db, "large", rows, fmt.Sprintf("%x", noise))
	return rows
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

func (f *plainFleet) wantInNATS(text string, want bool) {
	f.Helper()
	if got := f.streamsWith(text); (len(got) > 0) != want {
		f.Errorf("the streams %v have the text %q; want it in NATS: %t", got, text, want)
	}
}

// aSecret does not compress, so that a search finds it in a store's files.
const aSecret = "Zq8x1Lw0pV7mK3sT"

func TestAHandOverIsMadeOnRequestAndThenRemoved(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.put(first, "secret", 1, aSecret)
		time.Sleep(2 * time.Hour)
		if streams := testkit.Value(f.js.AccountInfo(f.ctx)).Streams; streams != 1 {
			f.Errorf("the account has %d streams before any node has asked for rows, want 1", streams)
		}

		second := f.open(f.TempDir())
		f.wantRows(second, 4)
		f.wantReady(second.Node, true)
		f.wantInNATS(aSecret, true)

		testkit.Must(f.T, first.Close())
		time.Sleep(70 * time.Second)
		f.wantInNATS(aSecret, false)
		f.wantRows(f.open(f.TempDir()), 4)
	})
}

func TestHandOversLeaveAPublishedArtifact(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.age()
		f.open(f.TempDir()) // this creates the object store
		store := testkit.Value(natsstore.Open(f.js, "edge-artifacts", objects.Options{}))
		shelf := testkit.Value(transport.New(transport.Options{Store: store, Key: "edge"}))
		f.put(first, "backup", 1, "")
		exported := filepath.Join(f.TempDir(), "export")
		backup := testkit.Value(first.Export(f.ctx, exported))
		testkit.Value(shelf.Publish(f.ctx, exported, backup, core.Follower(first).Log().Info))

		for i := range 4 {
			f.put(first, fmt.Sprint("later", i), 1, "")
			f.age()
			f.wantRows(f.open(f.TempDir()), uint64(5+i))
		}
		time.Sleep(2 * time.Minute)

		var got []string
		for _, g := range testkit.Value(shelf.Manifests(f.ctx, protocol.Position{})) {
			got = append(got, g.Name)
		}
		if want := []string{transport.Name(backup)}; !slices.Equal(got, want) {
			f.Errorf("the artifacts are %v, want only the published one, %v", got, want)
		}
	})
}

func TestAPurgeOfASecretEndsAHandOver(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.put(first, "secret", 1, aSecret)
		f.age()
		f.open(f.TempDir())
		f.wantInNATS(aSecret, true)

		bucket := testkit.Value(f.js.KeyValue(f.ctx, "edge"))
		testkit.Must(f.T, bucket.Purge(f.ctx, itemKey("secret", 0).String()))
		time.Sleep(7 * time.Second)
		f.wantInNATS(aSecret, false)
	})
}

func TestTheLastNodeToCloseRemovesAHandOver(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.put(first, "secret", 1, aSecret)
		f.age()
		second := f.open(f.TempDir())
		time.Sleep(time.Second)

		testkit.Must(f.T, first.Close())
		f.wantInNATS(aSecret, true)
		testkit.Must(f.T, second.Close())
		f.wantInNATS(aSecret, false)
	})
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

func TestAHandOverStaysWithinAScope(t *testing.T) {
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
		f.wantRows(f.open(f.TempDir(), ofB), 0)
	})
}

func TestANewNodeWaitsForAStoreThatIsTooLarge(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		rows := 3 + f.grow(first)
		f.age()

		began := time.Now()
		second := f.open(f.TempDir())
		if took := time.Since(began); took > time.Second {
			f.Errorf("Open took %v of virtual time, want no wait for an export", took)
		}
		time.Sleep(10 * time.Minute)
		f.wantReady(second.Node, false)
		s := second.Status()
		for _, want := range []string{"item.a.0", "64 MiB", "fold.Artifacts()", "fold export", "ON_AGE_OUT_DROP"} {
			if said := s.LacksRows + s.LacksRowsHint; !strings.Contains(said, want) {
				f.Errorf("the status says %q, want %q in it", said, want)
			}
		}
		f.wantInNATS("item", false)

		// The next release has the option. Its artifact also serves the node that waits.
		third := f.open(f.TempDir(), fold.Artifacts())
		f.wantRows(third, rows)
		f.wantReady(third.Node, true)
		time.Sleep(time.Minute)
		f.wantRows(second, rows)
		f.wantReady(second.Node, true)
	})
}

func TestANewNodeWaitsWhileNATSHasNoRoomForAHandOver(t *testing.T) {
	withPlainFleet(t, "max_file: 20MB", func(f *plainFleet, first *itemDB) {
		noise := make([]byte, 200<<10)
		random := rand.NewChaCha8([32]byte{})
		for group := range 10 {
			_, _ = random.Read(noise)
			f.put(first, fmt.Sprint("large", group), 1, fmt.Sprintf("%x", noise))
		}
		f.age()
		testkit.Value(f.js.CreateStream(f.ctx, jetstream.StreamConfig{Name: "orders", MaxBytes: 17 << 20}))

		second := f.open(f.TempDir())
		time.Sleep(5 * time.Minute)
		f.wantReady(second.Node, false)
		if hint := second.Status().LacksRowsHint; !strings.Contains(hint, "export round failed") {
			f.Errorf("the hint is %q, want it to name the peer's message", hint)
		}

		testkit.Must(f.T, f.js.DeleteStream(f.ctx, "orders"))
		time.Sleep(5 * time.Minute)
		f.wantRows(second, 13)
		f.wantReady(second.Node, true)
	})
}

func TestANewNodeWaitsWhateverMakesAHandOverFail(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.age()
		f.wantRows(f.open(f.TempDir()), 3) // this creates the streams
		time.Sleep(5 * time.Minute)
		config := testkit.Value(f.js.Stream(f.ctx, "KV_edge-artifacts")).CachedInfo().Config
		resize := func(largest int32) {
			config.MaxMsgSize = largest
			testkit.Value(f.js.UpdateStream(f.ctx, config))
		}

		resize(1)
		third := f.open(f.TempDir())
		time.Sleep(5 * time.Minute)
		f.wantReady(third.Node, false)

		resize(-1)
		time.Sleep(5 * time.Minute)
		f.wantRows(third, 3)
		f.wantReady(third.Node, true)
	})
}

func TestANodeWaitsUntilNoPeerHasTheRows(t *testing.T) {
	withPlainFleet(t, fewStreams, func(f *plainFleet, first *itemDB) {
		f.age()
		f.put(first, "b", 1, "")
		home := f.TempDir()
		second, third := f.open(home), f.open(f.TempDir())
		f.wantReady(second.Node, false)

		testkit.Must(f.T, second.Close())
		second = f.open(home)
		f.wantReady(second.Node, false)
		f.age()
		f.wantReady(second.Node, false)

		firstHome := first.Status().Store.Path
		testkit.Must(f.T, first.Close())
		time.Sleep(10 * time.Second)
		for _, db := range []*itemDB{second, third} {
			f.wantReady(db.Node, true)
			if s := db.Status(); !strings.Contains(s.Owed, "listing") {
				f.Errorf("the pending audit is %q, want a report that rows may be missing", s.Owed)
			}
		}

		testkit.Must(f.T, second.Close())
		f.wantReady(f.open(home).Node, true)

		f.open(firstHome)
		time.Sleep(10 * time.Second)
		f.wantReady(third.Node, false)
	})
}

func TestAnEarlierHandOverBringsNoRowBack(t *testing.T) {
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

func TestAHandOverReservesLittleOfAnAccount(t *testing.T) {
	withPlainFleet(t, "max_file: 100MB", func(f *plainFleet, _ *itemDB) {
		f.age()
		f.wantRows(f.open(f.TempDir()), 3)
		if _, err := f.js.CreateStream(f.ctx, jetstream.StreamConfig{Name: "orders", MaxBytes: 90 << 20}); err != nil {
			f.Errorf("the creation of a stream with nine tenths of the account returns %v, want nil", err)
		}
	})
}

func TestAProgramWithOtherTablesHandsAllRowsOver(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		other := openIn(f, f.TempDir(), pairsv1fold.Edge)
		f.age()
		testkit.Must(f.T, first.Close())

		log := testkit.Value(core.Follower(other.Fold).Log().Info(f.ctx))
		q := &kept.Question{Old: kept.SurelyEvicted(log), Prefix: "item."}
		answer, err := heal.AskNodes(f.js.Conn(), log, nil)(f.ctx, q)
		if len(answer.Rows) != 3 || err != nil {
			f.Errorf("the node tells of %d items and %v, want 3", len(answer.Rows), err)
		}
		f.wantRows(f.open(f.TempDir()), 3)
	})
}

func TestANodeThatWaitsWritesOnlyWhatNoPeerKeeps(t *testing.T) {
	withPlainFleet(t, fewStreams, func(f *plainFleet, _ *itemDB) {
		f.age()
		items := f.open(f.TempDir()).Tables.Item
		replace := func(*lifev1.Item, bool) (*lifev1.Item, error) { return &lifev1.Item{Group: "a", Id: "0"}, nil }

		_, mutateErr := items.Mutate(f.ctx, itemKey("a", 0), replace)
		_, createErr := items.Create(f.ctx, &lifev1.Item{Group: "a", Id: "1"})
		_, planErr := items.Plan(f.ctx, nil, lifev1fold.ItemByGroup("a"))
		for call, err := range map[string]error{"Mutate": mutateErr, "Create": createErr, "Plan": planErr} {
			if !errors.Is(err, kv.ErrNotWritten) || !strings.Contains(fold.Hint(err), "fold.Artifacts()") {
				f.Errorf("%s returns %v with the hint %q, want ErrNotWritten and a way out", call, err, fold.Hint(err))
			}
		}

		testkit.Value(items.Create(f.ctx, &lifev1.Item{Group: "a", Id: "new"}))
		testkit.Value(items.Plan(f.ctx, nil, lifev1fold.ItemByGroup("b")))
	})
}

func TestNoNodeWaitsUnlessItLacksARow(t *testing.T) {
	t.Run("the bucket has all rows", func(t *testing.T) {
		withPlainFleet(t, fewStreams, func(f *plainFleet, first *itemDB) {
			for range 4 {
				time.Sleep(keptAge / 2)
				f.put(first, "a", 3, "")
			}
			second := f.open(f.TempDir())
			f.wantReady(second.Node, true)

			time.Sleep(10 * time.Minute) // both now keep the rows
			f.wantReady(second.Node, true)
			for _, db := range []*itemDB{first, second} {
				if failures := db.Status().Side; len(failures) > 0 {
					f.Errorf("a node reports %+v, want no failure", failures)
				}
			}
		})
	})
	t.Run("its tables keep none of them", func(t *testing.T) {
		withPlainFleet(t, fewStreams, func(f *plainFleet, _ *itemDB) {
			f.age()
			f.wantReady(openIn(f, f.TempDir(), pairsv1fold.Edge).Node, true)
		})
	})
	t.Run("its scope has none of them", func(t *testing.T) {
		withPlainFleet(t, fewStreams, func(f *plainFleet, _ *itemDB) {
			f.age()
			f.wantReady(f.open(f.TempDir(), fold.Scope("item.b.")).Node, true)
			f.wantReady(f.open(f.TempDir(), fold.Scope("item.a.")).Node, false)
		})
	})
}

func TestANodeWithArtifactsElsewhereWaitsForAnExport(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, _ *itemDB) {
		f.age()
		folder := testkit.Value(dir.Open(f.TempDir(), dir.Options{}))
		second := f.open(f.TempDir(), fold.Artifacts(folder))
		f.wantReady(second.Node, false)
		if hint := second.Status().LacksRowsHint; !strings.Contains(hint, `--publish "$ARTIFACTS" --key edge`) {
			f.Errorf("the hint is %q, want the export to the node's object store", hint)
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

func TestServersHandOverWithThePrintedRoles(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		server := natstest.NewProcess(t, v, usersOfRoles(t, "owner", "writer", "reader"))
		p := newPeers(t, server.URL(), nats.UserInfo("admin", "p"))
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
func TestDeniedHandOversReachNoErrorHandler(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		denied := &server.SubjectPermission{Deny: []string{"_FOLD.>", "$JS.API.STREAM.INFO.KV_edge-artifacts"}}
		limited := &server.User{Username: "n", Permissions: &server.Permissions{Publish: denied, Subscribe: denied}}
		s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Users = []*server.User{limited} }})
		report := func(_ *nats.Conn, _ *nats.Subscription, err error) { t.Errorf("got %v, want no error", err) }
		ctx, create := testkit.Within(t, time.Hour), fold.CreateBucket(fold.BucketConfig{MaxAge: keptAge})

		for id := range 2 {
			nc := testkit.Value(s.Connect(nats.UserInfo("n", ""), nats.ErrorHandler(report)))
			defer nc.Close()
			options := []fold.Option{create, nodetest.Log(t), nodetest.NoBallast, onVirtualTime}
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
	p := newPeers(t, server.URL(), admin)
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
		err := heal.CheckNoHolder(testkit.Context(t), p.js.Conn(), "test", heal.Domains{})
		return errors.As(err, new(*heal.HeldError))
	})
}
