package accounts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/fleet"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const manualPrefix = "JS.data.API"

// shared is a server with the manual's accounts, and the bucket test with a few keys.
type shared struct {
	*testing.T
	ctx       context.Context
	data, app jetstream.JetStream
}

// share starts the server. edits are pairs of a regular expression and its replacement in the configuration.
func share(t *testing.T, v natstest.Version, prefix string, edits ...string) *shared {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/permissions.md")
	testkit.Must(t, err)
	text := regexp.MustCompile(`(?ms)^accounts: \{$.*?^\}$`).FindString(string(page))
	for i := 0; i < len(edits); i += 2 {
		edited := regexp.MustCompile(edits[i]).ReplaceAllLiteralString(text, edits[i+1])
		if edited == text {
			t.Fatalf("the manual's configuration has no match of %s", edits[i])
		}
		text = edited
	}
	text = "DATA_PASSWORD: p\nAPP_PASSWORD: p\n" + strings.ReplaceAll(text, manualPrefix, prefix)
	srv := natstest.NewProcess(t, v, text)
	s := &shared{T: t, ctx: testkit.Context(t)}
	connect := func(user, prefix string) jetstream.JetStream {
		url := strings.Replace(srv.URL(), "://", "://"+user+":p@", 1)
		c, err := natskv.Connect(s.ctx, natskv.ConnectOptions{URL: url, APIPrefix: prefix})
		testkit.Must(t, err)
		t.Cleanup(func() { _ = c.Shutdown(context.Background()) })
		js, err := c.JetStream()
		testkit.Must(t, err)
		return js
	}
	s.data, s.app = connect("data", ""), connect("app", prefix)
	b, err := natskv.Open(s.ctx, s.data, "test", natskv.BucketConfig{})
	testkit.Must(t, err)
	for i := range 5 {
		_, err = b.Put(s.ctx, fmt.Sprint("other.", i), []byte("v"), kv.PutOptions{})
		testkit.Must(t, err)
	}
	return s
}

func via(js jetstream.JetStream) fold.Option {
	return func(c *fold.Config) { c.APIPrefix = js.Options().APIPrefix }
}

// hasBatches reports whether the server is 2.12.1 or later.
func (s *shared) hasBatches() bool { return s.app.Conn().ConnectedServerVersion() >= "2.12.1" }

// node opens a node, and waits until it is in the roster.
func (s *shared) node(js jetstream.JetStream, name string) *nodetest.DB {
	s.Helper()
	opts := []fold.Option{via(js), nodetest.Log(s.T), fold.Join(name, nil)}
	db, err := fold.Open(s.ctx, js.Conn(), s.TempDir(), naturalv1fold.Test, opts...)
	testkit.Must(s.T, err)
	s.Cleanup(func() { _ = db.Close() })
	testkit.Eventually(s.T, "the node has joined", func() bool { return !db.Status().Fleet.Heartbeat.IsZero() })
	return db
}

func (s *shared) wait(js jetstream.JetStream) (*fleet.Report, error) {
	nodes, err := fleet.Open(s.ctx, js, "test")
	testkit.Must(s.T, err)
	return nodes.WaitAll(s.ctx)
}

func TestServersServeEveryFeatureThroughTheManualsExport(t *testing.T) {
	natstest.EachVersion(t, testEveryFeature)
}

func testEveryFeature(t *testing.T, v natstest.Version) {
	s := share(t, v, "from.elsewhere")
	db, ctx := s.node(s.app, "app"), s.ctx
	rev, err := db.Tables.Site.Put(ctx, nodetest.Shop)
	testkit.Must(t, err)
	nodetest.WantShop(t, db, true)
	rev, err = db.Tables.Site.Update(ctx, nodetest.Shop, rev)
	testkit.Must(t, err)
	testkit.Must(t, db.Tables.Site.Delete(ctx, rev.Key(), fold.Purge()))
	_, err = db.Tables.Site.Create(ctx, nodetest.Shop)
	testkit.Must(t, err)
	testkit.Must(t, db.Sync(ctx))

	for _, js := range []jetstream.JetStream{s.app, s.data} {
		if report, err := s.wait(js); err != nil || len(report.Applied) != 1 {
			t.Errorf("wait: %v, %v; want 1 applied", report, err)
		}
	}
	names, err := fold.Open(ctx, s.app.Conn(), t.TempDir(), gatewayv1fold.Names, via(s.app), nodetest.Log(t),
		fold.CreateBucket(fold.BucketConfig{}))
	testkit.Must(t, err)
	defer names.Close()
	session, err := names.OpenSession(ctx, time.Minute, func(ctx context.Context, s *fold.Session) error {
		_, err := names.With(s).Claim.Put(ctx, &gatewayv1.Claim{Host: "shop.example", Node: "app"})
		return err
	})
	testkit.Must(t, err)
	testkit.Must(t, session.Close(ctx))

	testkit.Must(t, objectstest.CreateInNATS(ctx, s.app, "test-artifacts", "test"))
	store, err := natsstore.Open(s.app, "test-artifacts", objects.Options{})
	testkit.Must(t, err)
	testkit.Must(t, store.Put(ctx, "a", strings.NewReader(strings.Repeat("x", 1<<20))))

	if !s.hasBatches() {
		return
	}
	_, err = db.Campaign(ctx, time.Minute)
	testkit.Must(t, err)
	_, err = db.Fence(ctx, "one") // a batch
	testkit.Must(t, err)
	testkit.Must(t, db.With(fold.WithFencingToken("one")).Site.Delete(ctx, rev.Key()))
}

func TestServersWhoseExportIsIncomplete(t *testing.T) {
	natstest.EachVersion(t, testIncompleteExports)
}

func testIncompleteExports(t *testing.T, v natstest.Version) {
	t.Parallel()
	list := func(ctx context.Context, b *natskv.Bucket) error {
		w, err := b.Open(ctx, kv.OpenRequest{})
		if err != nil {
			return err
		}
		defer w.Close(ctx)
		for err == nil {
			_, err = w.Next(ctx, kv.Delivery{}, 10, 1<<20)
		}
		return err
	}
	twice := func(ctx context.Context, b *natskv.Bucket) error { return errors.Join(list(ctx, b), list(ctx, b)) }
	put := func(ctx context.Context, b *natskv.Bucket) error {
		_, err := b.Put(ctx, "k", []byte("v"), kv.PutOptions{})
		return err
	}
	fence := func(ctx context.Context, b *natskv.Bucket) error {
		_, err := b.InstallFence(ctx, "one")
		return err
	}
	const singleton, noKeys = `, response_type: stream`, `.*\$KV.*`
	wholeAPI := []string{noKeys, "", `.*(INFO|STREAM).*`, "", `CONSUMER\.`, ""}
	for name, c := range map[string]struct {
		prefix string
		edits  []string
		do     func(context.Context, *natskv.Bucket) error
		want   string
	}{
		"response type":            {manualPrefix, []string{singleton, ""}, list, "response_type: stream"},
		"response type, as domain": {"$JS.data.API", []string{singleton, ""}, twice, "response_type: stream"},
		"streams":                  {manualPrefix, []string{`.*STREAM.*`, ""}, list, `"$JS.API.STREAM.>"`},
		"consumers":                {manualPrefix, []string{`.*CONSUMER.*`, ""}, list, `"$JS.API.CONSUMER.>"`},
		"keys":                     {manualPrefix, []string{noKeys, ""}, put, `"JS.data.API.$KV.test.>"`},
		"keys, for a batch":        {manualPrefix, []string{noKeys, ""}, fence, `"JS.data.API.$KV.test.>"`},
		"keys, beside the API":     {manualPrefix, wholeAPI, put, `"JS.data.API.$KV.test.>"`},
	} {
		t.Run(name, func(t *testing.T) {
			s := share(t, v, c.prefix, c.edits...)
			if strings.HasSuffix(name, "batch") && !s.hasBatches() {
				return
			}
			b, err := natskv.Bind(s.ctx, s.app, "test", natskv.BucketConfig{Timeout: 10 * time.Second})
			if err == nil {
				err = c.do(s.ctx, b)
			}
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want an error with %s", err, c.want)
			}
		})
	}
}

func TestNodeThatQuestionsDoNotReachIsNotMissing(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	for name, edits := range map[string][]string{"the manual's export": nil, "no fleet subjects": {`.*_FOLD.*`, ""}} {
		t.Run(name, func(t *testing.T) {
			s := share(t, natstest.Newest, manualPrefix, edits...)
			s.node(s.data, "data")
			s.node(s.app, "app")
			asker := s.data
			if edits == nil {
				if report, err := s.wait(s.data); err != nil || len(report.Applied) != 2 {
					t.Errorf("wait in the bucket's account: %v, %v; want 2 applied", report, err)
				}
				asker = s.app
			}
			report, err := s.wait(asker)
			named := errors.Is(err, fleet.ErrNotServed) && strings.Contains(fold.Hint(err), "_FOLD.test.ask.*")
			if want := "1 applied, 1 unreachable"; report.String() != want || !named || s.ctx.Err() != nil {
				t.Errorf("got %v, %v; want %s, and a hint with the subject before the deadline", report, err, want)
			}
		})
	}
}

func TestPrefixWithDomainIsRefused(t *testing.T) {
	both := func(c *fold.Config) { c.Domain, c.APIPrefix = "hub", manualPrefix }
	_, opened := fold.Open(testkit.Context(t), nodetest.Connect(t, natstest.New(t)), t.TempDir(), naturalv1fold.Test,
		both)
	for _, err := range []error{opened, natskv.ConnectOptions{Domain: "hub", APIPrefix: manualPrefix}.Validate()} {
		if err == nil || !strings.Contains(err.Error(), "use one of them") {
			t.Errorf("got %v, want a refusal of both settings", err)
		}
	}
}
