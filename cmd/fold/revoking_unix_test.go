//go:build unix

package main

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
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
	"github.com/typedfold/fold/internal/testkit/natstest"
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

// TestRevokingGuide runs the commands of docs/guides/revoking.md, while one of two nodes has a wrong password.
func TestRevokingGuide(t *testing.T) {
	t.Parallel()
	srv := natstest.New(t, natstest.Options{Tune: func(o *server.Options) { o.Username, o.Password = "app", "right" }})
	w := &rowWorld{t: t, env: map[string]string{
		"NATS_URL": "nats://app:right@" + srv.Addr(), "FOLD_SCHEMA": "testdata/revoking",
	}}
	guide, err := os.ReadFile("../../docs/guides/revoking.md")
	testkit.Value(guide, err)
	commands := regexp.MustCompile(`(?m)^fold (.*)$`).FindAllStringSubmatch(strings.ReplaceAll(string(guide), "'", ""), -1)
	output := regexp.MustCompile("(?s)```text\n(.*?)```").FindStringSubmatch(string(guide))
	if len(commands) != 4 || output == nil {
		t.Fatalf("the guide has the commands %q, and the output %q", commands, output)
	}
	create, put, revoke, repeat := commands[0][1], commands[1][1], commands[2][1], commands[3][1]
	dir := t.TempDir()
	start := func(name, password string) *accessDB {
		return w.openAccess(srv.URL(), password, dir+"/"+name, fold.Join(name, nil), fold.StrictReadiness(), fold.ForgetAfter(10*time.Second))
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
	w.hasKeyOnceReady(b, "/readyz?stale=ok", true)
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
