package repairs

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/census"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// censusRows is enough for a fold to count the keys. censusListed is more than it should list for a few changes.
const censusRows, censusListed = 300, 30

// censusBucket is a bucket of many rows and a delete marker, and a node that has loaded them.
type censusBucket struct {
	*rig.Live
	t     *testing.T
	scope kv.Scope
	// If they are not nil, the node uses these instead of the test's bucket and a quiet logger.
	nodeBucket *natskv.Bucket
	logger     *slog.Logger
}

// audit starts the node, and returns the report of its first audit. routes has pairs of a domain and its wanted value.
func (b *censusBucket) audit(routes ...string) *runtime.RepairReport {
	b.t.Helper()
	tb := b.start(auditSoon)
	defer tb.Close(b.t)
	var report *runtime.RepairReport
	b.Until(b.t, "an audit", func(kv.LogInfo) bool {
		report = tb.Fold.Status().Audit
		return report != nil && report.Error == ""
	})
	for i := 0; i < len(routes); i += 2 {
		rig.WantRoute(b.t, tb, "t", routes[i], routes[i+1])
	}
	// The next commit stores what the audit has found.
	rig.WaitApplied(b.t, tb, runtime.Seq(b.Put(b.t, "hot", "after the audit")))
	return report
}

func (b *censusBucket) start(o runtime.RepairOptions) *rig.Tables {
	b.t.Helper()
	var tb *rig.Tables
	bucket := cmp.Or(b.nodeBucket, b.Bucket)
	options := runtime.Options{Repair: o, Scope: b.scope, Logger: cmp.Or(b.logger, rig.Quiet)}
	if b.scope.IsAll() {
		tb = rig.Start(b.t, bucket, b.Store(b.t, "node"), rig.StartOptions{Fold: options})
	} else { // the other tables are outside the scope
		builder := runtime.NewBuilder(bucket, b.Store(b.t, "node"), options)
		tb = &rig.Tables{Routes: testkit.Value(ft.RegisterRoute(builder))}
		tb.Fold = testkit.Value(builder.Start(b.t.Context()))
		b.t.Cleanup(func() { _ = tb.Fold.Close() })
	}
	tb.Hydrated(b.t)
	b.CaughtUp(b.t, tb)
	return tb
}

// overwrite leaves a gap, and overwrites the message at the node's cursor.
func (b *censusBucket) overwrite() {
	var last uint64
	for i := range 6 {
		last = b.Put(b.t, "hot", fmt.Sprint(i))
	}
	b.Until(b.t, "a mirror has the writes", func(log kv.LogInfo) bool { return log.Last >= last })
}

func (b *censusBucket) wantCounted(what string, routes ...string) {
	b.t.Helper()
	b.overwrite()
	if r := b.audit(routes...); r.Listed > censusListed || r.Rows < censusRows {
		b.t.Errorf("%s: the audit listed %d keys for %d rows, want at most %d for all rows: %+v",
			what, r.Listed, r.Rows, censusListed, r.Decisions)
	}
}

func (b *censusBucket) purge(domain string) {
	b.t.Helper()
	subject := "$KV.*." + rig.RouteKey("t", domain).String()
	testkit.Must(b.t, b.Stream(b.t).Purge(b.t.Context(), jetstream.WithPurgeSubject(subject)))
}

func (b *censusBucket) recordedMarkers() []census.Marker {
	s := b.Store(b.t, "node")
	defer func() { testkit.Must(b.t, s.Close()) }()
	return testkit.Value(census.ReadApplied(b.t.Context(), s))
}

func eachCensusBucket(t *testing.T, test func(*testing.T, *censusBucket)) {
	for name, config := range map[string]natskv.BucketConfig{
		"plain": {}, "scope": {}, "mirror": {}, "history": {History: 3}, "ttls": {MessageTTL: natskv.Required},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				l := rig.NewLive(t, rig.Backends[0], config)
				b := &censusBucket{Live: l, t: t}
				switch name {
				case "scope":
					b.scope = testkit.Value(kv.Prefixes("route.t.", "route.u."))
					l.PutRaw(t, "other.key", "1")
				case "mirror":
					testkit.Must(t, l.JS.DeleteKeyValue(t.Context(), "test"))
					testkit.Value(natskv.Open(t.Context(), l.JS, "origin", config))
					mirror := jetstream.KeyValueConfig{Bucket: "test", Mirror: &jetstream.StreamSource{Name: "origin"}}
					testkit.Value(l.JS.CreateKeyValue(t.Context(), mirror))
					l.Bucket = testkit.Value(natskv.Bind(t.Context(), l.JS, "test", config))
				}
				l.Put(t, "first", "1")
				l.Del(t, "again")
				for i := range censusRows {
					l.Put(t, fmt.Sprint("burst", i), "1")
				}
				b.overwrite()
				tb := b.start(auditNever)
				if name != "mirror" {
					testkit.Must(t, tb.Fold.Sync(t.Context())) // its marker is a key, but no row
				}
				tb.Close(t)
				test(t, b)
			})
		})
	}
}

func TestAuditListsOnlyWhatHasChanged(t *testing.T) {
	eachCensusBucket(t, func(t *testing.T, b *censusBucket) {
		b.wantCounted("a hot key")

		b.Put(t, "new", "1")
		b.Put(t, "again", "1")
		b.Del(t, "burst7")
		b.wantCounted("new and deleted keys", "again", "1", "burst7", "")

		b.Put(t, "burst7", "2")
		b.Del(t, "again")
		b.wantCounted("a key that was deleted and written again", "again", "", "burst7", "2")

		for _, domain := range []string{"burst7", "burst8", "burst9"} {
			b.Del(t, domain)
		}
		b.overwrite()
		b.start(auditNever).Close(t)
		rewritten := b.Put(t, "burst7", "3")
		b.Del(t, "burst8")
		b.wantCounted("applied deletes that were replaced", "burst7", "3", "burst8", "", "burst9", "")
		if markers := b.recordedMarkers(); len(markers) > 0 && markers[0].Revision < rewritten {
			t.Errorf("after the audit, the store records the markers %v, want none before %d", markers, rewritten)
		}
	})
}

func TestAuditListsAllKeysOnceOneIsGone(t *testing.T) {
	eachCensusBucket(t, func(t *testing.T, b *censusBucket) {
		// The bucket has as many keys as before.
		b.Del(t, "burst7")
		b.Put(t, "new", "1")
		b.overwrite()
		b.purge("burst7")
		if r := b.audit(); r.Listed < censusRows {
			t.Fatalf("after a compaction, the audit is %+v; want a full listing", r)
		}
		if b.Config.MessageTTL == natskv.Required {
			return // the row may have expired, so the node keeps it
		}

		b.wantCounted("after the listing", "burst7", "")
	})
}

// A node may keep millions of rows of a small bucket, and each audit would read them all.
func TestCensusStopsReadingAtMoreRowsThanKeys(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		b := &censusBucket{Live: rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{}), t: t}
		b.Burst(t, 0, censusRows, "1")
		b.start(auditNever).Close(t)
		b.purge("burst7")
		b.purge("burst8")
		b.overwrite()

		const want = "more rows than the bucket has keys"
		if got := fmt.Sprint(b.audit("burst7", "").Decisions); !strings.Contains(got, want) {
			t.Errorf("the audit decided %s, want the reason %q", got, want)
		}
	})
}

// These rewinds change no count. Nor can the node's samples show them, since their revisions are overwritten again.
func TestAuditFindsARewindAmongManyKeys(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lost, afterwards func(*censusBucket) }{
		"an overwrite": {
			lost:       func(b *censusBucket) { b.Put(b.t, "burst7", "lost") },
			afterwards: func(*censusBucket) {},
		},
		"a delete, beside a purge": {
			lost:       func(b *censusBucket) { b.Del(b.t, "burst7") },
			afterwards: func(b *censusBucket) { b.purge("burst8") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := rig.NewLive(t, rig.Backends[1], natskv.BucketConfig{})
			b := &censusBucket{Live: l, t: t}
			l.Burst(t, 0, censusRows, "1")
			saved := save(t, l)
			b.start(auditNever).Close(t)
			c.lost(b)
			b.overwrite()
			b.start(auditNever).Close(t)

			lose(t, l, saved)
			c.afterwards(b)
			b.overwrite()
			b.overwrite()
			tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditSoon}})
			testkit.Eventually(t, "an audit", func() bool { return tb.Fold.Status().Audit != nil })
			if audit := tb.Fold.Status().Audit; !audit.Rewound {
				t.Fatalf("the first audit is %+v, want a rewind", audit)
			}
			rig.WaitEnded(t, tb)
			if err := tb.Fold.Err(); !errors.Is(err, runtime.ErrLogRewound) {
				t.Errorf("stopped with %v, want a rewind", err)
			}
		})
	}
}

// The node has only the role reader. Neither its connection nor its log may report a fault.
func TestServersCountKeysOnThreeReplicas(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		roles := []natsperm.Role{natsperm.Reader}
		reader := natsperm.User{Buckets: []string{"test"}, Roles: roles, InboxPrefix: "_INBOX"}
		allow := string(testkit.Value(json.Marshal(testkit.Value(reader.ShortPermissions()))))
		cluster := natstest.NewProcesses(t, v, 3, fmt.Sprintf(
			"authorization {users: [{user: admin, password: p}, {user: reader, password: p, permissions: %s}]}\n"+
				"no_auth_user: admin", strings.ReplaceAll(allow, `\u003e`, ">")))

		// Both clients use the leader, which stays.
		config := natskv.BucketConfig{Replicas: 3}
		rig.OpenBucket(t, rig.Connect(t, cluster.URL(), natskv.ConnectOptions{}), config)
		leader := testkit.Value(cluster.Leader("KV_test"))
		js := rig.Connect(t, leader.URL(), natskv.ConnectOptions{})
		bucket := rig.OpenBucket(t, js, config)
		onError := func(_ *nats.Conn, _ *nats.Subscription, err error) { t.Errorf("got %v, want no error", err) }
		nc := testkit.Value(leader.Connect(nats.UserInfo("reader", "p"), nats.ErrorHandler(onError)))
		t.Cleanup(nc.Close)
		readerBucket := testkit.Value(natskv.Bind(t.Context(), testkit.Value(jetstream.New(nc)), "test", config))

		log := testkit.NewLog(t, "the nodes")
		var nodes []*censusBucket
		for _, scope := range []kv.Scope{kv.AllKeys(), testkit.Value(kv.Prefixes("route.t.", "route.u."))} {
			nodes = append(nodes, &censusBucket{
				Live: &rig.Live{Backend: rig.Backends[0], JS: js, Bucket: bucket, Config: config, Dir: t.TempDir()},
				t:    t, scope: scope, nodeBucket: readerBucket,
				logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn})),
			})
		}
		writer := nodes[0]
		writer.Burst(t, 0, censusRows, "1")
		writer.PutRaw(t, "route.v.other", rig.Marshal(t, rig.Route("v", "other", "1")))
		syncer := writer.Node(t, "syncer", rig.StartOptions{})
		testkit.Must(t, syncer.Fold.Sync(t.Context())) // its marker is a key, but no row
		syncer.Close(t)
		for _, node := range nodes {
			node.start(auditNever).Close(t)
		}

		writer.Del(t, "burst6")
		writer.Put(t, "new", "1")
		for _, node := range nodes {
			node.wantCounted("with all replicas", "burst6", "", "new", "1")
		}
		if got := log.String(); got != "" {
			t.Errorf("the nodes logged %q, want no warning", got)
		}

		// One replica misses a purge that leaves as many keys as before, and returns just before the audits.
		lagging := cluster[slices.IndexFunc(cluster, func(p *natstest.Process) bool { return p != leader })]
		lagging.Stop()
		writer.purge("burst7")
		writer.Put(t, "newer", "1")
		testkit.Must(t, lagging.Restart(v))
		for _, node := range nodes {
			// That replica may still list the key. The leader's count then makes the next audit list the bucket too.
			testkit.Eventually(t, "an audit removes the purged row", func() bool {
				node.overwrite()
				r := node.audit("newer", "1")
				if r.Listed < censusRows {
					t.Fatalf("scope %v: after a purge, the audit is %+v; want a full listing", node.scope, r)
				}
				return r.Deleted == 1
			})
		}
	})
}
