package healing

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// cutSite is one server with the bucket "hub" and its mirror "test". A power cut puts older files of a stream back.
// The hub is away while its files are missing.
type cutSite struct {
	*testing.T
	srv     *natstest.Server
	js      jetstream.JetStream
	streams string // the server's folder
	copies  string
	user    string // of the nodes
}

// newCutSite returns a site with 13 rows. The copies "10" and "13" have the streams at those revisions.
// The user "local" may not ask the hub.
func newCutSite(t *testing.T, user string) *cutSite {
	data := t.TempDir()
	s := &cutSite{T: t, streams: filepath.Join(data, "jetstream", "$G", "streams"), copies: t.TempDir(), user: user}
	s.srv = natstest.New(t, natstest.Options{StoreDir: data, Tune: func(o *server.Options) {
		deny := &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.*.KV_hub"}}
		o.Users = []*server.User{
			{Username: "all"},
			{Username: "local", Permissions: &server.Permissions{Publish: deny}},
		}
	}})
	s.js = testkit.Value(jetstream.New(s.connect("all")))
	testkit.Value(natskv.Open(t.Context(), s.js, "hub", natskv.BucketConfig{}))
	mirror := jetstream.KeyValueConfig{Bucket: "test", Mirror: &jetstream.StreamSource{Name: "hub"}}
	testkit.Value(s.js.CreateKeyValue(t.Context(), mirror))
	s.put(0, 10)
	s.restart(func() { s.save("10") })
	s.put(10, 13)
	s.restart(func() { s.save("13") })
	return s
}

func (s *cutSite) connect(user string) *nats.Conn {
	nc := testkit.Value(s.srv.Connect(nats.UserInfo(user, ""), nats.MaxReconnects(-1), nodetest.LogErrors(s.T)))
	s.Cleanup(nc.Close)
	return nc
}

func (s *cutSite) put(from, to int) {
	mirror := testkit.Value(natskv.Bind(s.Context(), s.js, "test", natskv.BucketConfig{})) // it writes to the hub
	for i := from; i < to; i++ {
		time.Sleep(time.Millisecond)
		testkit.Value(naturalv1fold.NewSiteWriter(mirror).Put(s.Context(), nodetest.Site(i)))
	}
	time.Sleep(time.Second)
}

func (s *cutSite) restart(meanwhile func()) {
	s.srv.Stop()
	meanwhile()
	testkit.Must(s.T, s.srv.Restart())
	time.Sleep(15 * time.Second)
}

func (s *cutSite) save(name string) {
	testkit.Must(s.T, os.CopyFS(filepath.Join(s.copies, name), os.DirFS(s.streams)))
}

// putBack replaces the files of a bucket with a copy, or removes them if name is "".
func (s *cutSite) putBack(bucket, name string) {
	dir := filepath.Join(s.streams, "KV_"+bucket)
	testkit.Must(s.T, os.RemoveAll(dir))
	if name != "" {
		testkit.Must(s.T, os.CopyFS(dir, os.DirFS(filepath.Join(s.copies, name, "KV_"+bucket))))
	}
}

// cut takes the mirror back to revision 10, and the hub to a copy.
func (s *cutSite) cut(hub string) {
	s.restart(func() { s.putBack("test", "10"); s.putBack("hub", hub) })
}

func (s *cutSite) open(dir string, options ...fold.Option) (*nodetest.DB, error) {
	noSocket := func(c *fold.Config) { c.HTTP.NoSocket = true } // it would stop the virtual time
	options = append(options, nodetest.Log(s.T), nodetest.NoBallast, noRowFile, noSocket)
	return fold.Open(s.Context(), s.connect(s.user), dir, naturalv1fold.Test, options...)
}

func (s *cutSite) node(dir string) *nodetest.DB {
	db := testkit.Value(s.open(dir))
	s.Cleanup(func() { testkit.Must(s.T, db.Close()) })
	return db
}

func (s *cutSite) wantRows(db *nodetest.DB, want int) {
	s.Helper()
	if n, err := nodetest.ScanSites(s.T, db); n != want || err != nil {
		s.Fatalf("%d rows, %v; want %d", n, err, want)
	}
}

func (s *cutSite) wantWaiting(db *nodetest.DB, text string) {
	s.Helper()
	status := db.Status()
	says := strings.Contains(status.WatchError, "waiting for the mirror to reach revision 13") &&
		strings.Contains(status.WatchError, text)
	if status.State == runtime.StateStopped || status.Ready() == nil || !says {
		s.Fatalf("the node is %s: %s%s; want it to wait, with %q", status.State, status.Error, status.WatchError, text)
	}
	s.wantRows(db, 13)
}

func (s *cutSite) wantStopped(db *nodetest.DB) {
	s.Helper()
	err := db.Err()
	if !errors.Is(err, runtime.ErrLogRewound) || !strings.Contains(err.Error(), "power cut") ||
		!strings.Contains(fold.Hint(err), "sync_interval") {
		s.Fatalf("the node has the error %v, and waits with %q; want it stopped", err, db.Status().WatchError)
	}
	s.wantRows(db, 13)
}

func TestMirrorThatIsBehindIsWaitedFor(t *testing.T) {
	for name, c := range map[string]struct {
		user string
		// The hub writes the rows in this range while the site is away.
		from, to, rows int
	}{
		"nothing is written":            {"all", 0, 0, 13},
		"the hub can't be asked":        {"local", 13, 14, 14},
		"the revisions are overwritten": {"all", 10, 15, 15},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				s, dir := newCutSite(t, c.user), t.TempDir()
				s.put(c.from, c.to)
				s.restart(func() { s.save("later"); s.putBack("test", "13"); s.putBack("hub", "13") })
				running := s.node(t.TempDir())
				testkit.Must(t, s.node(dir).Close())
				s.cut("")
				restarted, fresh := s.node(dir), s.node(t.TempDir())
				time.Sleep(3 * time.Minute)
				s.wantWaiting(restarted, "no contact with its origin")
				s.wantWaiting(running, "no contact with its origin")
				s.wantRows(fresh, 10)
				if fresh.Status().Ready() == nil {
					t.Fatal("a new node is ready on a mirror without its origin")
				}

				s.restart(func() { s.putBack("hub", "later") })
				time.Sleep(2 * time.Minute)
				for _, db := range []*nodetest.DB{running, restarted, fresh} {
					if status := db.Status(); status.Ready() != nil || status.Applied != uint64(13+c.to-c.from) {
						t.Fatalf("at revision %d: %v", status.Applied, status.Ready())
					}
					s.wantRows(db, c.rows)
				}
			})
		})
	}
}

func TestMirrorWhoseOriginLostTheWritesStopsItsNode(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s, dir := newCutSite(t, "all"), t.TempDir()
		testkit.Must(t, s.node(dir).Close())
		s.cut("10")
		db := s.node(dir)
		time.Sleep(10 * time.Second)
		s.wantStopped(db)
	})
}

func TestNodeThatCannotAskTheOriginStopsAtAnIdleMirror(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newCutSite(t, "local")
		db := s.node(t.TempDir())
		s.cut("10")
		time.Sleep(20 * time.Second)
		s.wantWaiting(db, "can't check that its origin has that revision")
		time.Sleep(2 * time.Minute)
		s.wantStopped(db)
	})
}

func TestMirrorThatRegainsOtherMessagesStopsItsNode(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s, dir := newCutSite(t, "all"), t.TempDir()
		testkit.Must(t, s.node(dir).Close())
		s.cut("10")
		s.put(20, 25)
		s.restart(func() { s.save("other") })
		s.cut("")
		db := s.node(dir)
		s.wantWaiting(db, "no contact with its origin")
		s.restart(func() { s.putBack("hub", "other") })
		time.Sleep(time.Minute)
		s.wantStopped(db)
	})
}

// The mirror can't reach the cursor before the next write, since the hub has removed its latest messages.
func TestOriginThatHasTheRevisionsIsRarelyAsked(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s, dir := newCutSite(t, "all"), t.TempDir()
		testkit.Must(t, s.node(dir).Close())
		hub := testkit.Value(s.js.Stream(t.Context(), "KV_hub"))
		for revision := uint64(11); revision <= 13; revision++ {
			subject := testkit.Value(hub.GetMsg(t.Context(), revision)).Subject
			testkit.Must(t, hub.Purge(t.Context(), jetstream.WithPurgeSubject(subject)))
		}
		s.restart(func() { s.putBack("test", "10") })
		requests := testkit.Value(s.js.Conn().SubscribeSync("$JS.API.STREAM.INFO.KV_hub"))
		db := s.node(dir)
		time.Sleep(10 * time.Minute)
		s.wantWaiting(db, "")
		if n, _, _ := requests.Pending(); n == 0 || n > 30 {
			t.Errorf("the hub got %d requests in 10 minutes", n)
		}
		s.put(13, 14)
		time.Sleep(time.Minute)
		if status := db.Status(); status.Ready() != nil || status.Applied != 14 {
			t.Fatalf("at revision %d: %v", status.Applied, status.Ready())
		}
	})
}

func TestStartThatNeedsTheBucketNamesAMirrorThatIsBehind(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s, dir := newCutSite(t, "all"), t.TempDir()
		testkit.Must(t, s.node(dir).Close())
		s.cut("")
		wantError := func(what string, options ...fold.Option) {
			_, err := s.open(dir, options...)
			if errors.Is(err, runtime.ErrLogRewound) || !strings.Contains(fmt.Sprint(err), "waiting for the mirror") {
				t.Errorf("with %s, Open returns %v", what, err)
			}
		}
		load := func(context.Context, fold.Rows[naturalv1fold.SiteKey, *naturalv1.Site]) error {
			return errors.New("a bad row")
		}
		apply := func(context.Context, []naturalv1fold.SiteEvent) error { return nil }
		wantError("a Load hook that fails", fold.Hooks(naturalv1fold.SiteDesc, load, apply))
		harm(t, dir, "MANIFEST-*", flipAt(0.1))
		wantError("a damaged store")
	})
}
