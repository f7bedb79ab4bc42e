package nodes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/node/setup"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/fleet"
)

// The sleeps in this file are on virtual time.

// site is a server with the bucket "hub", and its mirror "edge".
type site struct {
	t      *testing.T
	server *natstest.Server
	files  string // of the hub's stream
	js     jetstream.JetStream
	hub    jetstream.KeyValue
	// listings and reads count the nodes' consumers on the hub, and their reads of its messages.
	listings, reads atomic.Int32
}

// onSite runs a test. Its users are "all", and "local", which may read only the mirror.
func onSite(t *testing.T, history uint8, test func(*testing.T, *site)) {
	dir := t.TempDir()
	natstest.Virtual(t, func(t *testing.T) {
		s := &site{t: t, files: filepath.Join(dir, "jetstream", "$G", "streams", "KV_hub")}
		local := natsperm.User{
			Buckets: []string{"edge"}, Roles: []natsperm.Role{natsperm.Reader}, InboxPrefix: "_INBOX",
		}
		allowed := &server.SubjectPermission{Allow: testkit.Value(local.Permissions()).Publish}
		s.server = natstest.New(t, natstest.Options{StoreDir: dir, Tune: func(o *server.Options) {
			o.NoAuthUser = "all"
			o.Users = []*server.User{
				{Username: "all"},
				{Username: "local", Password: "p", Permissions: &server.Permissions{Publish: allowed}},
			}
		}})
		s.js = testkit.Value(jetstream.New(s.connect()))
		config := jetstream.KeyValueConfig{Bucket: "hub", History: history, LimitMarkerTTL: time.Minute}
		s.hub = testkit.Value(s.js.CreateKeyValue(t.Context(), config))
		for i := range 20 {
			s.put(fmt.Sprint("row", i))
		}
		testkit.Value(s.js.CreateStream(t.Context(), jetstream.StreamConfig{
			Name: "KV_edge", Mirror: &jetstream.StreamSource{Name: "KV_hub"},
			MaxMsgsPerSubject: int64(history), AllowMsgTTL: true, AllowRollup: true,
		}))
		time.Sleep(time.Second)
		test(t, s)
	})
}

func (s *site) connect(opts ...nats.Option) *nats.Conn {
	usual := []nats.Option{s.server.Route(), nats.MaxReconnects(-1), nodetest.LogErrors(s.t)}
	nc := testkit.Value(natstest.Connect(s.server.URL(), append(usual, opts...)...))
	s.t.Cleanup(nc.Close)
	return nc
}

func (s *site) put(id string) {
	time.Sleep(time.Millisecond) // two messages never have one time
	testkit.Value(s.hub.PutString(s.t.Context(), "item.g."+id, "{}"))
}

func (s *site) open(dir string, login nats.Option, opts ...fold.Option) *itemDB {
	counted := s.server.Tap(func(c net.Conn, p []byte) (int, error) {
		s.listings.Add(int32(bytes.Count(p, []byte("CONSUMER.CREATE.KV_hub."))))
		s.reads.Add(int32(bytes.Count(p, []byte("STREAM.MSG.GET.KV_hub "))))
		return c.Write(p)
	}, nil)
	opts = append(opts, nodetest.NoBallast, nodetest.Log(s.t), func(c *fold.Config) { c.HTTP.NoSocket = true })
	db, err := fold.Open(s.t.Context(), s.connect(counted, login), dir, lifev1fold.Edge, opts...)
	testkit.Must(s.t, err)
	s.t.Cleanup(func() { testkit.Must(s.t, db.Close()) })
	return db
}

func (s *site) strict(name, dir string) *itemDB {
	return s.open(dir, nil, fold.Join(name, nil), fold.StrictReadiness())
}

// stopServer lets the nodes' requests finish first. A server that shuts down sleeps while it holds a lock, and virtual
// time stands still if a request to create a consumer waits for that lock.
func (s *site) stopServer() {
	synctest.Wait()
	s.server.Stop()
}

// cut makes the hub lose the writes of lost, after the mirror has copied them.
func (s *site) cut(lost func()) {
	restart := func(meanwhile func()) {
		s.stopServer()
		meanwhile()
		testkit.Must(s.t, s.server.Restart())
		time.Sleep(10 * time.Second)
	}
	synced := filepath.Join(s.t.TempDir(), "synced")
	restart(func() { testkit.Must(s.t, os.CopyFS(synced, os.DirFS(s.files))) })
	lost()
	time.Sleep(time.Second)
	restart(func() { testkit.Must(s.t, errors.Join(os.RemoveAll(s.files), os.Rename(synced, s.files))) })
}

func (s *site) wait() (*fleet.Report, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Second)
	defer cancel()
	return testkit.Value(fleet.Open(ctx, s.js, "hub")).WaitAll(ctx)
}

func wantParted(t *testing.T, name string, db *itemDB, why string) {
	t.Helper()
	m := db.Status().Mirror
	const remedy = "fold bucket remove edge"
	if err := db.Ready(); !strings.Contains(fmt.Sprint(err), why) || !strings.Contains(m.Hint, remedy) {
		t.Errorf("%s: Ready returns %v, with the hint %q", name, err, m.Hint)
	}
}

func TestAMirrorThatHasPartedIsFound(t *testing.T) {
	for _, history := range []uint8{1, 5} {
		onSite(t, history, func(t *testing.T, s *site) {
			running, downDir := s.strict("running", t.TempDir()), t.TempDir()
			down := s.strict("down", downDir)
			testkit.Value(s.wait())
			testkit.Must(t, down.Close())

			s.cut(func() { s.put("row1"); s.put("lost") })
			wantParted(t, "the running node", running, "skips the next writes")

			// The hub passes the mirror, with a delete among the writes that the mirror skips.
			testkit.Must(t, s.hub.Delete(t.Context(), "item.g.row7"))
			for i := range 10 {
				s.put(fmt.Sprint("later", i))
			}
			time.Sleep(2 * time.Minute)
			nodes := map[string]*itemDB{"running": running}
			for name, dir := range map[string]string{"down": downDir, "new": t.TempDir()} {
				nodes[name] = s.strict(name, dir)
				if nodes[name].Ready() == nil {
					t.Errorf("node %s is ready before it has compared the mirror", name)
				}
			}
			time.Sleep(10 * time.Second)
			for name, db := range nodes {
				wantParted(t, name, db, `something else for key "item.g.row`)
			}
			if r, err := s.wait(); !errors.Is(err, fleet.ErrNotServed) || len(r.Behind) != 3 {
				t.Errorf("the wait returns %v: %v", r, err)
			}

			before := testkit.Value(s.hub.Status(t.Context())).Values()
			report := testkit.Value(setup.Of(s.js, "edge").Fix(t.Context(), setup.Wanted{MayEvict: true}))
			after := testkit.Value(s.hub.Status(t.Context())).Values()
			if report.OK || !strings.Contains(fmt.Sprint(report.Findings), "has diverged") || after != before {
				t.Errorf("a fix takes the hub from %d to %d messages, and finds %v", before, after, report.Findings)
			}

			// Once every key that differs is written again, the mirror is as good as new.
			for _, id := range []string{"row1", "lost", "row7", "later0"} {
				s.put(id)
			}
			time.Sleep(2 * time.Minute)
			for _, db := range nodes {
				testkit.Must(t, db.Ready())
			}
			testkit.Value(s.wait())
		})
	}
}

func TestAMirrorStaysPartedOnceTheSkippedMarkerIsGone(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.strict("a", t.TempDir())
		s.cut(func() { s.put("row1") })
		testkit.Must(t, s.hub.Purge(t.Context(), "item.g.row7", jetstream.PurgeTTL(20*time.Second)))
		s.put("row1")
		time.Sleep(3 * time.Minute)
		wantParted(t, "the node", db, `key "item.g.row7"`)
	})
}

func TestALostRowIsNoLeftover(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		s.cut(func() { s.put("lost") })
		testkit.Must(t, s.hub.Delete(t.Context(), "item.g.never-written"))
		s.put("row1")
		time.Sleep(30 * time.Second)
		report := testkit.Value(setup.Of(s.js, "edge").Fix(t.Context(), setup.Wanted{MayEvict: true}))
		if found := fmt.Sprint(report.Findings); !strings.Contains(found, `something else for key "item.g.lost"`) {
			t.Errorf("a fix finds %s", found)
		}
	})
}

func TestAHealthyMirrorCausesNoAlarmAndNoListing(t *testing.T) {
	histories := []uint8{1}
	if testkit.IsLong() {
		histories = append(histories, 5)
	}
	for _, history := range histories {
		onSite(t, history, func(t *testing.T, s *site) {
			dir := t.TempDir()
			nodes := []*itemDB{s.strict("a", dir), s.strict("b", t.TempDir()), s.strict("c", t.TempDir())}
			time.Sleep(10 * time.Second)
			s.listings.Store(0)
			s.reads.Store(0)
			const minutes = 4
			for i := range minutes * 12 {
				s.put("hot")
				s.put(fmt.Sprint("row", i%30))
				key := fmt.Sprint("item.g.short", i)
				testkit.Value(s.hub.Create(t.Context(), key, []byte("{}"), jetstream.KeyTTL(7*time.Second)))
				testkit.Must(t, s.hub.Purge(t.Context(), fmt.Sprint("item.g.row", i%7)))
				time.Sleep(5 * time.Second)
			}
			// A routine check comes about once a minute, and reads up to three messages.
			listings, reads := s.listings.Load(), s.reads.Load()
			if listings != 0 || int(reads) > len(nodes)*3*(minutes+2) {
				t.Errorf("the nodes have listed the hub %d times, and read %d of its messages", listings, reads)
			}

			testkit.Value(s.wait())
			if n := s.listings.Load(); n != 1 {
				t.Errorf("a wait has caused %d listings of the hub, want one for the site", n)
			}
			testkit.Must(t, nodes[0].Close())
			nodes[0] = s.strict("a", dir)
			time.Sleep(10 * time.Second)
			for _, db := range nodes {
				if m := db.Status().Mirror; db.Ready() != nil || m.Parted+m.Unchecked != "" {
					t.Errorf("Ready returns %v, and the mirror is %+v", db.Ready(), m)
				}
			}
			report := testkit.Value(setup.Of(s.js, "edge").Check(t.Context(), setup.Wanted{}))
			if strings.Contains(fmt.Sprint(report.Findings), "diverged") || report.Has(setup.Unchecked) {
				t.Errorf("a check finds %v", report.Findings)
			}
		})
	}
}

func TestANodeSaysThatItMayNotCheckItsMirror(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s *site) {
		db := s.open(t.TempDir(), nats.UserInfo("local", "p"), fold.StrictReadiness())
		time.Sleep(10 * time.Second)
		testkit.Must(t, db.Ready())
		m := db.Status().Mirror
		if m.Unchecked == "" || !strings.HasSuffix(m.Hint, "fold permissions --role reader --bucket hub") {
			t.Errorf("the mirror is %+v", m)
		}
	})
}
