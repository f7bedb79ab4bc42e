package repairs

import (
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/rig"
	runtime "github.com/typedfold/fold/runtime"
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
	options := runtime.Options{Repair: o, Scope: b.scope, Logger: rig.Quiet}
	if b.scope.IsAll() {
		tb = b.Node(b.t, "node", rig.StartOptions{Fold: options})
	} else { // the other tables are outside the scope
		builder := runtime.NewBuilder(b.Bucket, b.Store(b.t, "node"), options)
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

// A rewind changes no count. The node's samples can't show it either, since their revisions are overwritten again.
func TestAuditFindsARewindAmongManyKeys(t *testing.T) {
	t.Parallel()
	l := rig.NewLive(t, rig.Backends[0], natskv.BucketConfig{})
	b := &censusBucket{Live: l, t: t}
	l.Burst(t, 0, censusRows, "1")
	saved := save(t, l)
	b.start(auditNever).Close(t)
	l.Put(t, "burst7", "lost")
	b.overwrite()
	l.Visit(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditNever}})

	lose(t, l, saved)
	b.overwrite()
	b.overwrite()
	tb := l.Node(t, "node", rig.StartOptions{Fold: runtime.Options{Repair: auditSoon}})
	rig.WaitEnded(t, tb)
	status := tb.Fold.Status()
	if !errors.Is(tb.Fold.Err(), runtime.ErrLogRewound) || status.Audit == nil || !status.Audit.Rewound {
		t.Errorf("stopped with %v after the audit %+v, want a rewind that the audit has found", tb.Fold.Err(), status.Audit)
	}
}
