//go:build unix

package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestEditSetMeetsARivalWrite(t *testing.T) {
	t.Parallel()
	const ofRival = `{"z":2}`
	replace := func(w *rowWorld) { w.raw("flag.a1", ofRival) }
	remove := func(w *rowWorld) {
		testkit.Value(w.bucket.Delete(testkit.Context(w.t), "flag.a1", kv.DeleteOptions{}))
	}
	for name, c := range map[string]struct {
		rival              func(*rowWorld)
		flags              string
		code               int
		wantText, wantHeld string
	}{
		"a change is kept":        {replace, "", cli.ExitOK, "edited at revision 3", `{"z":2,"parts":[{"name":"a"}]}`},
		"a delete is kept":        {remove, "", cli.ExitFailed, "has no row", ""},
		"a given revision counts": {replace, " --if-revision 1", cli.ExitFailed, "has changed", ofRival},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRowWorld(t)
			w.raw("flag.a1", `{"z":1}`)
			relay := natstest.NewRelay(t, w.srv.Addr())
			relay.At("PUB $KV.test.flag.a1", func() { c.rival(w) })
			w.env["NATS_URL"] = relay.URL()

			args := strings.Fields(`edit Flag id=1 --set parts=[{"name":"a"}]` + c.flags)
			r := run(t, w.env, args...)
			if r.code != c.code || !strings.Contains(r.out+r.err, c.wantText) {
				t.Errorf("got code %d, want %d and %q:\n%s%s", r.code, c.code, c.wantText, r.out, r.err)
			}
			w.holds("flag.a1", c.wantHeld)
		})
	}
}

func TestConcurrentEditsAllCount(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const editors = 32
	cluster := natstest.NewCluster(t, 3)
	dir := t.TempDir()
	writeFile(t, dir, "a.proto", `syntax = "proto3"; import "fold/v1/options.proto";
		message Host { option (fold.v1.table) = {bucket: "test" key: "host"}; map<string, string> labels = 1; }`)
	env := map[string]string{"NATS_URL": cluster.Servers[0].URL(), "FOLD_SCHEMA": dir}
	succeeds(t, env, "bucket", "create", "test", "--replicas", "3")
	succeeds(t, env, "put", "Host", "{labels: {}}")

	var all sync.WaitGroup
	for i := range editors {
		all.Go(func() {
			if r := run(t, env, "edit", "Host", "--set", fmt.Sprintf("labels.l%d=yes", i)); r.code != cli.ExitOK {
				t.Errorf("edit %d: code %d, want 0: %s", i, r.code, r.err)
			}
		})
	}
	all.Wait()
	if row := run(t, env, "get", "Host").out; strings.Count(row, "yes") != editors {
		t.Errorf("got %s, want %d labels", row, editors)
	}
}

func TestEditSetAndMatchFindAnEvictedRow(t *testing.T) {
	w := newGateWorld(t, natskv.BucketConfig{MaxBytes: 8 << 20, DiscardOld: true})
	row := &matchedv1.Client{Host: "shop.example", Token: "kept"}
	w.put(row)
	w.evict()

	if out, err := w.command("", "get", "Client", "--match", "by_host=Shop.example"); !strings.Contains(out, "kept") {
		t.Errorf("the match prints %q (%v), want the row", out, err)
	}
	testkit.Must(t, w.fold("edit", "Client", "host=shop.example", "--set", "note=new"))
	if got, _ := w.served(row); got.Value.GetToken() != "kept" || got.Value.GetNote() != "new" {
		t.Errorf("the node serves %v, want the old token and the new note", got.Value)
	}
}
