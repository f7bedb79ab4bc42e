package owners

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// Each account has room for one bucket, except the last, whose user may not create the second.
const limitedAccounts = `accounts {
	streams: {jetstream: {max_streams: 1}, users: [{user: streams, password: p}]}
	bytes: {jetstream: {max_file: 1100KB, max_mem: 2MB}, users: [{user: bytes, password: p}]}
	denied: {jetstream: enabled, users: [{user: denied, password: p, permissions: {publish: {deny: "$JS.API.STREAM.CREATE.KV_tunnels-owners"}}}]}
}`

func TestServersRefuseTheHeartbeatBucketByName(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, limitedAccounts)
		for user, setting := range map[string]string{"streams": "max_streams", "bytes": "max_file", "denied": ""} {
			ctx := testkit.Context(t)
			b := openBucket(t, p.URL(), "tunnels", natskv.BucketConfig{MaxBytes: 1 << 20}, nats.UserInfo(user, "p"), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
			_, campaign := withoutOwnedTable(t, b).Campaign(ctx, termTTL)
			_, session := startNode(t, b).OpenSession(ctx, sessionTTL, nil)
			for _, err := range []error{campaign, session} {
				if ctx.Err() != nil || err == nil || !strings.Contains(err.Error(), "tunnels-owners") || runtime.Hint(err) == "" {
					t.Errorf("user %s: %v", user, err)
				} else if setting != "" {
					wantRefusal(t, err, setting)
				} else if !errors.As(err, new(*natskv.PermissionError)) {
					t.Errorf("got %v, want a denial", err)
				}
			}
		}
	})
}

// withoutOwnedTable starts a fold of the table Policy, whatever the bucket's name.
func withoutOwnedTable(t *testing.T, b fullBucket) *runtime.Fold {
	store := testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{}))
	builder := runtime.NewBuilder(b, store, runtime.Options{Bucket: "control", Logger: slog.New(slog.DiscardHandler)})
	testkit.Value(ownedv1fold.RegisterPolicy(builder))
	f := testkit.Value(builder.Start(t.Context()))
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	return f
}

func TestCampaignOnABucketWithSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		a := startNode(t, l).own("a", 1, ttl)
		_, err := withoutOwnedTable(t, l).Campaign(t.Context(), ttl)
		wantRefusal(t, err, "owner")
		testkit.Value(a.Put(t.Context(), tunnel("a", 1)))
	})
}

// The node with the owned table comes second, and takes a cleaner's lease.
func TestOwnedTableDoesNotStopAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("tunnels")
		f := withoutOwnedTable(t, l)
		first := testkit.Value(f.Campaign(t.Context(), ttl))
		_, err := startNode(t, l).OpenSession(t.Context(), ttl, nil)
		wantRefusal(t, err, "Fence")
		time.Sleep(ttl)
		first.Resign()
		testkit.Value(f.Campaign(t.Context(), ttl)).Resign()

		testkit.Value(runtime.Fence(t.Context(), l, "hold"))
		defer time.AfterFunc(ttl, func() { testkit.Value(runtime.Fence(t.Context(), l, "")) }).Stop()
		testkit.Value(f.Campaign(t.Context(), ttl)).Resign()
	})
}

// A standby must not find out only when the leader has died.
func TestCampaignOnAMirrorIsRefusedWhileAnotherLeads(t *testing.T) {
	t.Parallel()
	ctx, url := testkit.Context(t), natstest.New(t).URL()
	testkit.Value(withoutOwnedTable(t, openBucket(t, url, "control", natskv.BucketConfig{})).Campaign(ctx, longTTL))
	nc := testkit.Value(natstest.Connect(url))
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	testkit.Value(js.CreateStream(ctx, jetstream.StreamConfig{Name: "KV_copy", Mirror: &jetstream.StreamSource{Name: "KV_control"}, MaxMsgsPerSubject: 1}))
	_, err := withoutOwnedTable(t, testkit.Value(natskv.Bind(ctx, js, "copy", natskv.BucketConfig{}))).Campaign(ctx, ttl)
	wantRefusal(t, err, "Mirror")
}
