//go:build unix

package main

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/access/v1/accessv1fold"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

type accessDB = fold.DB[accessv1fold.AccessTables]

func (w *rowWorld) openAccess(url, password, dir string, opts ...fold.Option) *accessDB {
	nc, err := fold.Connect(testkit.Context(w.t), url, nats.UserInfo("app", password))
	testkit.Value(nc, err)
	w.t.Cleanup(nc.Close)
	db, err := fold.Open(testkit.Context(w.t), nc, dir, accessv1fold.Access, append(opts, fold.Logger(slog.New(slog.DiscardHandler)))...)
	testkit.Value(db, err)
	w.t.Cleanup(func() { testkit.Must(w.t, db.Close()) })
	return db
}

func passesProbe(h http.Handler, path string) bool {
	answer := httptest.NewRecorder()
	h.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
	return answer.Code == http.StatusOK
}

// hasKeyOnceReady checks the guide's key as soon as the node passes a probe.
func (w *rowWorld) hasKeyOnceReady(db *accessDB, path string, want bool) {
	w.t.Helper()
	testkit.Eventually(w.t, "the node passes "+path, func() bool { return passesProbe(db.Handler(), path) })
	if has, err := db.Tables.Credential.Has(w.t.Context(), accessv1fold.CredentialKey{ID: "k1"}); has != want || err != nil {
		w.t.Fatalf("Has returns %t, %v; want %t", has, err, want)
	}
}

// TestRevokingGuide runs the commands of "Revoking access" in docs/guides/secrets.md, while one of two nodes has a
// wrong password.
func TestRevokingGuide(t *testing.T) {
	t.Parallel()
	srv := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Username, o.Password = "app", "right" }})
	w := &rowWorld{t: t, env: map[string]string{
		"NATS_URL": "nats://app:right@" + srv.Addr(), "FOLD_SCHEMA": "testdata/revoking",
	}}
	guide := sectionOfGuide(t, "secrets.md", "Revoking access")
	commands := regexp.MustCompile(`(?m)^fold (.*)$`).FindAllStringSubmatch(strings.ReplaceAll(guide, "'", ""), -1)
	output := regexp.MustCompile("(?s)```text\n(.*?)```").FindStringSubmatch(guide)
	if len(commands) != 4 || output == nil {
		t.Fatalf("the guide has the commands %q, and the output %q", commands, output)
	}
	create, put, revoke, repeat := commands[0][1], commands[1][1], commands[2][1], commands[3][1]
	dir := t.TempDir()
	start := func(name, password string) *accessDB {
		return w.openAccess(srv.URL(), password, dir+"/"+name, fold.Join(name, nil), fold.StrictReadiness(), fold.ForgetAfter(time.Minute))
	}

	w.expect(create, cli.ExitOK)
	w.expect(put, cli.ExitOK)
	a, b := start("a", "right"), start("b", "right")
	w.hasKeyOnceReady(a, "/readyz", true)
	w.hasKeyOnceReady(b, "/readyz", true)
	testkit.Must(w.t, b.Close())
	b = start("b", "wrong")

	w.expect(revoke, cli.ExitOK, output[1])
	w.hasKeyOnceReady(a, "/readyz", false)
	lenient := w.openAccess(srv.URL(), "right", dir+"/lenient")
	if b.Ready() == nil || passesProbe(b.Handler(), "/readyz") || passesProbe(fold.Handler(lenient.Node, b.Node), "/readyz") {
		t.Error("a node is ready with the revoked key")
	}

	testkit.Must(w.t, b.Close())
	w.hasKeyOnceReady(start("b", "right"), "/readyz", false)
	w.expect(repeat, cli.ExitOK, "2 applied", "warning: the bucket has no row Credential id=k1")
	if top := w.expect("top --bucket access --json", cli.ExitOK); len(regexp.MustCompile(`"strict": ?true`).FindAllString(top, -1)) != 2 {
		t.Errorf("fold top does not show two strict nodes:\n%s", top)
	}
}

func TestKeyOfTheRevokingGuideExpires(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	srv := natstest.New(t)
	w := &rowWorld{t: t, env: map[string]string{"NATS_URL": srv.URL(), "FOLD_SCHEMA": "testdata/revoking"}}
	w.expect("bucket create access --with fleet --ttls", cli.ExitOK)
	w.expect("put Credential {id: k1}", cli.ExitOK)
	db := w.openAccess(srv.URL(), "", t.TempDir(), fold.Join("a", nil), fold.StrictReadiness())
	w.hasKeyOnceReady(db, "/readyz", true)
	if out := w.expect("put Credential --ttl 1s {id: k1}", cli.ExitOK); strings.Contains(out, "warning") {
		t.Errorf("the table drops expired rows, but put warns:\n%s", out)
	}
	testkit.Eventually(t, "the node drops the key", func() bool {
		has, err := db.Tables.Credential.Has(t.Context(), accessv1fold.CredentialKey{ID: "k1"})
		return err == nil && !has
	})
}

func (w *world) setMaxAge(t *testing.T, maxAge time.Duration) {
	config := testkit.Value(w.js.Stream(t.Context(), "KV_test")).CachedInfo().Config
	config.MaxAge, config.Duplicates = maxAge, time.Second
	testkit.Value(w.js.UpdateStream(t.Context(), config))
}

func TestRevokingAKeyThatOnlyNodesHave(t *testing.T) {
	w := newRowWorld(t)
	const key, revoke = "route.t.a", "delete Route tenant=t domain=a --purge --wait"
	node := joinedNode(t, w.js, "test", "a", nil)
	isServed := func() bool {
		held, err := node.Held(key)
		testkit.Must(t, err)
		return held.Revision != 0
	}
	w.expect("put Route --wait {tenant: t, domain: a}", cli.ExitOK)
	w.setMaxAge(t, time.Second)
	testkit.Eventually(t, "the value expires", func() bool {
		_, err := w.bucket.Get(t.Context(), key)
		return errors.Is(err, kv.ErrKeyNotFound)
	})
	w.expect(revoke, cli.ExitFailed, "--ignore-not-found")
	if !isServed() {
		t.Fatal("the node has not kept the row")
	}
	w.expect(revoke+" --ignore-not-found", cli.ExitOK, "1 applied")
	if isServed() {
		t.Error("the node serves the row after the purge")
	}
}

func TestRestoringATTLWarnsIfTheTableKeepsRows(t *testing.T) {
	w := newRowWorld(t)
	dir := t.TempDir()
	db, err := fold.Open(testkit.Context(t), w.js.Conn(), dir, ft.Test, fold.Logger(slog.New(slog.DiscardHandler)))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	write := func(ttl time.Duration) uint64 {
		row := &foldtestv1.RouteMeta{Tenant: "t", Domain: "a", Note: ttl.String()}
		return testkit.Value(db.With(fold.WithTTL(ttl)).RouteMeta.Put(testkit.Context(t), row)).Seq()
	}
	first := write(time.Hour)
	write(2 * time.Hour)
	const warning = "after the TTL: route.t.a.meta; to make them drop expired rows, remove on_age_out"
	w.expect(fmt.Sprintf("revert %s --to %d --dry-run", dir, first), cli.ExitOK, warning)

	testkit.Must(t, db.Close())
	w.remove(t, "route.t.a.meta")
	w.expect("restore-bucket "+dir+" --overwrite --yes", cli.ExitOK, warning)
}

func TestEditWarnsOfATTLThatNodesIgnore(t *testing.T) {
	w := newRowWorld(t)
	keeping := strings.Replace(rowSchema, "validate: true", "on_age_out: ON_AGE_OUT_KEEP", 1)
	w.file("proto/rows/v1/rows.proto", keeping)
	w.expect("put Route --ttl 1h {tenant: t, domain: a, node_id: one}", cli.ExitOK, "on_age_out")
	w.sed("s/one/two/")
	w.expect("edit Route tenant=t domain=a", cli.ExitOK, "on_age_out")
}

// In a table with an owner, a delete of an absent row writes nothing.
func TestDeleteThatWritesNothingProvesNothing(t *testing.T) {
	w := newRowWorld(t)
	w.setMaxAge(t, time.Hour)
	joinedNode(t, w.js, "test", "a", nil)
	w.expect("delete Tunnel id=a --bucket test --ignore-not-found --wait", cli.ExitFailed, "nodes keep one that has expired", "--force")
}
