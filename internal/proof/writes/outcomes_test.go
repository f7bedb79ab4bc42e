package writes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

// classOf returns the classes that the error of a write matches, named as in the metrics. There must be exactly one.
func classOf(err error) string {
	var classes []string
	for class, matches := range map[string]bool{
		"stored":      err == nil,
		"not_applied": errors.As(err, new(*fold.WrittenError)),
		"unknown":     errors.Is(err, fold.ErrOutcomeUnknown),
		"not_written": errors.Is(err, fold.ErrNotWritten),
		"conflict":    errors.Is(err, fold.ErrConflict),
		"refused":     errors.Is(err, fold.ErrFencedOut) || errors.As(err, new(*fold.Rejection)),
	} {
		if matches {
			classes = append(classes, class)
		}
	}
	slices.Sort(classes)
	return strings.Join(classes, " and ")
}

var (
	otherSite = &naturalv1.Site{Tenant: "acme", Host: "other.example.com"}
	thirdSite = &naturalv1.Site{Tenant: "acme", Host: "third.example.com"}
)

// target is a node that has the row nodetest.Shop, at a revision.
type target struct {
	*nodetest.DB
	sites naturalv1fold.SiteReadWriter
	rev   fold.Rev[naturalv1fold.SiteKey]
	plan  *fold.Plan[naturalv1fold.SiteKey, *naturalv1.Site]
}

func newTarget(t *testing.T, db *nodetest.DB, opts ...fold.WriterOption) *target {
	x := &target{DB: db, sites: db.With(opts...).Site}
	x.rev = testkit.Value(x.sites.Put(testkit.Context(t), nodetest.Shop))
	x.plan = testkit.Value(x.sites.Plan(testkit.Context(t), []*naturalv1.Site{otherSite, thirdSite}))
	return x
}

func errorOf[T any](_ T, err error) error { return err }

// writeCalls has every call that writes rows.
var writeCalls = map[string]func(context.Context, *target) error{
	"Put":    func(ctx context.Context, x *target) error { return errorOf(x.sites.Put(ctx, nodetest.Shop)) },
	"Create": func(ctx context.Context, x *target) error { return errorOf(x.sites.Create(ctx, otherSite)) },
	"Update": func(ctx context.Context, x *target) error { return errorOf(x.sites.Update(ctx, nodetest.Shop, x.rev)) },
	"Delete": func(ctx context.Context, x *target) error { return x.sites.Delete(ctx, nodetest.ShopKey) },
	"Delete at a revision": func(ctx context.Context, x *target) error {
		return x.sites.Delete(ctx, nodetest.ShopKey, fold.At(x.rev))
	},
	"Mutate": func(ctx context.Context, x *target) error {
		return errorOf(x.sites.Mutate(ctx, nodetest.ShopKey, func(*naturalv1.Site, bool) (*naturalv1.Site, error) { return nodetest.Shop, nil }))
	},
	"Commit": func(ctx context.Context, x *target) error {
		batch := x.NewBatch()
		x.sites.PutIn(batch, otherSite)
		x.sites.UpdateIn(batch, nodetest.Shop, x.rev)
		return batch.Commit(ctx)
	},
	"Apply": func(ctx context.Context, x *target) error { return errorOf(x.plan.Apply(ctx)) },
}

// scene is a node on a server on virtual time, with all that a failure can break.
type scene struct {
	*target
	t       *testing.T
	server  *natstest.Server
	options *server.Options
	admin   jetstream.JetStream
	nc      *nats.Conn
	cancel  context.CancelFunc // of the write

	dropsReply atomic.Bool // the link ends for good once it has carried a write
	dropped    atomic.Bool
	hookFails  atomic.Bool
}

func newScene(t *testing.T, token string, tune ...func(*server.Options)) *scene {
	s := &scene{t: t}
	s.server = natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.Users, o.NoAuthUser = []*server.User{{Username: "app", Password: "app"}}, "app"
		for _, f := range tune {
			f(o)
		}
		s.options = o.Clone()
	}})
	admin := testkit.Value(s.server.Connect())
	t.Cleanup(admin.Close)
	s.admin = testkit.Value(jetstream.New(admin))
	s.nc = testkit.Value(fold.Connect(testkit.Context(t), s.server.URL(), s.server.Tap(s.carry, s.receive), nodetest.LogErrors(t)))
	t.Cleanup(s.nc.Close)
	db := testkit.Value(fold.Open(testkit.Context(t), s.nc, "store", naturalv1fold.Test, nodetest.Create, foldtest.Disk(), nodetest.Log(t),
		fold.Hooks(naturalv1fold.SiteDesc, nil, s.apply)))
	t.Cleanup(func() { _ = db.Close() }) // it reports the failure of the test
	if token != "" {
		testkit.Value(db.Fence(testkit.Context(t), token))
	}
	s.target = newTarget(t, db, fold.WithFencingToken(token))
	return s
}

// apply fails like a hook whose own write has met an outage.
func (s *scene) apply(context.Context, []naturalv1fold.SiteEvent) error {
	if s.hookFails.Load() {
		return fmt.Errorf("write to another bucket: %w", fold.ErrNotWritten)
	}
	return nil
}

func (s *scene) carry(c net.Conn, p []byte) (int, error) {
	if s.dropped.Load() {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	staged := bytes.Contains(p, []byte("Nats-Batch-Id")) && !bytes.Contains(p, []byte("Nats-Batch-Commit"))
	if s.dropsReply.Load() && bytes.Contains(p, []byte("PUB $KV.test.site.")) && !staged {
		s.dropped.Store(true)
		defer c.Close()
	}
	return c.Write(p)
}

// receive destroys what arrives after the link has ended.
func (s *scene) receive(p []byte) {
	if s.dropped.Load() {
		copy(p, bytes.Repeat([]byte("\n"), len(p)))
	}
}

func (s *scene) configure(change func(*jetstream.StreamConfig)) {
	config := testkit.Value(s.admin.Stream(testkit.Context(s.t), "KV_test")).CachedInfo().Config
	change(&config)
	testkit.Value(s.admin.UpdateStream(testkit.Context(s.t), config))
}

// lastSiteWrite returns the revision of the last write to any site, or 0.
func (s *scene) lastSiteWrite() uint64 {
	stream, err := s.admin.Stream(testkit.Context(s.t), "KV_test")
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return 0
	}
	testkit.Must(s.t, err)
	return testkit.Value(stream.GetLastMsgForSubject(testkit.Context(s.t), "$KV.test.site.>")).Sequence
}

// leaveRoom limits the account's storage to what it uses, plus some bytes.
func leaveRoom(t *testing.T, s *natstest.Server, room int64) {
	account := natstest.Raw(s).GlobalAccount()
	limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: int64(account.JetStreamUsage().Store) + room, MaxStreams: -1, MaxConsumers: -1}
	testkit.Must(t, account.UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}))
}

// failures has each kind of failure, the class that it must give to every call, and a pattern for the error's text.
var failures = []struct {
	name, class, text string
	cause             func(*scene)
}{
	{"none", "stored", "", func(*scene) {}},
	{"the server is down", "not_written", "not connected|no answer from JetStream", func(s *scene) { s.server.Stop(); synctest.Wait() }},
	{"the connection is closed", "not_written", "closed", func(s *scene) { s.nc.Close() }},
	{"the node is closed", "not_written", "closed", func(s *scene) { testkit.Must(s.t, s.Close()) }},
	{"the context has ended", "not_written", "context canceled", func(s *scene) { s.cancel() }},
	{"the bucket is deleted", "not_written", "bucket not found", func(s *scene) {
		testkit.Must(s.t, s.admin.DeleteStream(testkit.Context(s.t), "KV_test"))
	}},
	{"the account is full", "not_written", "resource limits", func(s *scene) { leaveRoom(s.t, s.server, 0) }},
	{"the bucket is sealed", "not_written", "sealed", func(s *scene) { s.configure(func(c *jetstream.StreamConfig) { c.Sealed = true }) }},
	{"a permission is missing", "not_written", "(?i)permission|may not", func(s *scene) {
		deny := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$KV.test.site.>"}}}
		s.options.Users[0].Permissions = deny
		testkit.Must(s.t, natstest.Raw(s.server).ReloadOptions(s.options))
	}},
	{"the value is too large", "refused", "exceeds maximum", func(s *scene) { s.configure(func(c *jetstream.StreamConfig) { c.MaxMsgSize = 10 }) }},
	{"the reply is lost", "unknown", "outcome unknown", func(s *scene) { s.dropsReply.Store(true) }},
	{"a hook fails", "not_applied", "not applied on this node", func(s *scene) { s.hookFails.Store(true) }},
	{"another token is installed", "refused", "fenced out", func(s *scene) { testkit.Value(s.Fence(testkit.Context(s.t), "other")) }},
}

// fenceWords would send the reader of an error to the wrong place.
var fenceWords = regexp.MustCompile(`fence record|_fold\.`)

func TestEveryFailedWriteHasOneTrueClass(t *testing.T) {
	for _, f := range failures {
		for name, call := range writeCalls {
			for _, token := range []string{"", "token"} {
				t.Run(fmt.Sprintf("%s/%s/fenced=%v", f.name, name, token != ""), func(t *testing.T) {
					testkit.Sample(t, 8)
					natstest.Virtual(t, func(t *testing.T) {
						s := newScene(t, token)
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						s.cancel = cancel
						f.cause(s)
						err := call(ctx, s.target)
						if got := classOf(err); got != f.class {
							t.Fatalf("the class is %q, want %q: %v", got, f.class, err)
						}
						if text := fmt.Sprint(err); !regexp.MustCompile(f.text).MatchString(text) || fenceWords.MatchString(text) {
							t.Errorf("the text lacks %q, or names the fence record: %v", f.text, err)
						}
						synctest.Wait() // the server has handled all that it has received
						if natstest.Raw(s.server) == nil {
							testkit.Must(t, s.server.Restart())
						}
						wantStored := f.class == "stored" || f.class == "not_applied" || f.class == "unknown"
						if stored := s.lastSiteWrite() > s.rev.Seq(); stored != wantStored {
							t.Errorf("stored is %v after %v", stored, err)
						}
						if ctx.Err() != nil {
							wantCounted(t, s.DB, "canceled")
						} else {
							wantCounted(t, s.DB, f.class)
						}
					})
				})
			}
		}
	}
}

// wantCounted checks that the metrics have a write of that class, beside the one of newTarget.
func wantCounted(t *testing.T, db *nodetest.DB, class string) {
	t.Helper()
	count := 1
	if class == "stored" {
		count++
	}
	_, page := nodetest.Get(db.Node, "/metrics")
	for _, want := range []string{
		fmt.Sprintf(`fold_writes_total{bucket="test",fold="test",outcome=%q,table="Site"} %d`, class, count),
		`fold_write_duration_seconds_count{bucket="test",fold="test",table="Site"} 2`,
	} {
		if !strings.Contains(page, want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestFoldtestGivesTheClassesOfAnOutage(t *testing.T) {
	for name, call := range writeCalls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := foldtest.Start(t, naturalv1fold.Test)
				x := newTarget(t, p.DB)
				p.CutOff()
				if err := call(t.Context(), x); classOf(err) != "not_written" || !errors.Is(err, natskv.ErrNotConnected) {
					t.Errorf("the class is %q: %v", classOf(err), err)
				}
				wantCounted(t, p.DB, "not_written")
			})
		})
	}
}

func TestAConflictSaysWhetherTheRowIsGone(t *testing.T) {
	for name, open := range map[string]func(*testing.T) *target{
		"NATS":        func(t *testing.T) *target { return newScene(t, "").target },
		"fenced NATS": func(t *testing.T) *target { return newScene(t, "token").target },
		"foldtest":    func(t *testing.T) *target { return newTarget(t, foldtest.Open(t, naturalv1fold.Test)) },
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				x := open(t)
				for _, change := range []string{"Put", "Delete"} {
					testkit.Must(t, writeCalls[change](t.Context(), x))
					for _, call := range []string{"Update", "Delete at a revision", "Commit"} {
						err := writeCalls[call](t.Context(), x)
						conflict, ok := errors.AsType[*fold.ConflictError](err)
						gone := change == "Delete"
						if classOf(err) != "conflict" || !ok || conflict.Gone != gone || strings.Contains(err.Error(), "is gone") != gone {
							t.Errorf("%s after a %s: %v", call, change, err)
						}
					}
				}
			})
		})
	}
}

// An error of Mutate's function is the caller's own. It gets no class, and is no write.
func TestMutateReturnsTheErrorOfItsFunction(t *testing.T) {
	x, skip := newTarget(t, foldtest.Open(t, naturalv1fold.Test)), errors.New("nothing to change")
	_, err := x.sites.Mutate(t.Context(), nodetest.ShopKey, func(*naturalv1.Site, bool) (*naturalv1.Site, error) { return nil, skip })
	site := slices.IndexFunc(x.Status().Tables, func(s runtime.TableStatus) bool { return s.Name == "Site" })
	if calls := x.Status().Tables[site].Writes.Times.Count; err != skip || calls != 1 {
		t.Errorf("Mutate returns %v, and %d writes are counted", err, calls)
	}
}
