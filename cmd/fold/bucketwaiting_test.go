package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// This file tests what fold bucket check says about nodes that wait for evicted rows.

const newNodesWait = "so new nodes wait for them"

var checkBucket = []string{"bucket", "check", "test"}

// awaitCheck returns the output of the first check that has an exit code and a text.
func (f *lossFleet) awaitCheck(code int, text string) (out string) {
	f.t.Helper()
	testkit.Retry(f.t, func() error {
		r := f.on(f.t, checkBucket...)
		if out = r.out + r.err; r.code != code || !strings.Contains(out, text) {
			return fmt.Errorf("got the exit code %d and\n%s\nwant %d and %q", r.code, out, code, text)
		}
		return nil
	})
	return out
}

func TestBucketCheckReportsANodeThatWaitsForRows(t *testing.T) {
	for name, command := range map[string]string{"keep": `fold confirm "$STORE"`, "give up": "fold confirm --bucket"} {
		t.Run(name, func(t *testing.T) {
			f, keeper := markedFleet(t)
			holdsAll(t, f.awaitCheck(cli.ExitOK, newNodesWait), "note: ", `"route.*.*"`)

			n := f.addWaiting(nobodyOffers)
			n.hint = f.expect(t, cli.ExitFailed, checkBucket...)
			holdsAll(t, n.hint, newNodesWait, "may be such a node")
			holdsAll(t, f.expect(t, cli.ExitOK, append(checkBucket, "--fix")...), newNodesWait)

			args := n.command(t, command, keeper.dir)
			f.expect(t, cli.ExitOK, append(args, "--yes")...)
			if !slices.Contains(args, keeper.dir) {
				f.rows = map[string]string{"b.1": "later"}
			}
			f.wantReleased(n)
			holdsNone(t, f.expect(t, cli.ExitOK, checkBucket...), newNodesWait)
		})
	}
}

func TestBucketCheckReportsNoWaitForAScopedFleetOrAUserWhoMayNotAsk(t *testing.T) {
	users := func(o *server.Options) { addUsers(o, "", "owner", "observer") }
	f := newLossFleet(t, boundedConfig, natstest.Options{Tune: users})
	f.set("evicted", "a.1")
	keeper := f.add("keeper", "a")
	f.evict()
	f.stop(keeper)
	f.start(keeper) // so that it reads the bucket's state at once
	testkit.Eventually(t, "the node has written a marker", func() bool { return len(f.markedTables()) > 0 })
	holdsNone(t, f.awaitCheck(cli.ExitOK, "No problems"), newNodesWait)

	f.stop(keeper)
	f.awaitCheck(cli.ExitOK, newNodesWait)
	holdsAll(t, f.expectAs(t, "owner", cli.ExitOK, checkBucket...), newNodesWait)
	holdsNone(t, f.expectAs(t, "observer", cli.ExitUnreachable, checkBucket...), newNodesWait, ".export")
}

// The bucket's account does not hear the offers of the nodes in another, which still supply each other.
func TestBucketCheckFindsNoProblemInAFleetOfAnotherAccount(t *testing.T) {
	accounts := func(o *server.Options) {
		testkit.Must(t, o.ProcessConfigString(`no_auth_user: data, accounts: {
			DATA: {
				jetstream: enabled, users: [{user: data, password: p}]
				exports: [
					{service: "$JS.API.>", response_type: stream}, {service: "$KV.>"}, {stream: "_FOLD.*.holders"}
				]
				imports: [{stream: {account: APP, subject: "_FOLD.*.holding.*"}}]
			}
			APP: {
				users: [{user: app, password: p}]
				exports: [{stream: "_FOLD.*.holding.*"}]
				imports: [
					{service: {account: DATA, subject: "$JS.API.INFO"}, to: "JS.data.API.INFO"}
					{service: {account: DATA, subject: "$JS.API.STREAM.>"}, to: "JS.data.API.STREAM.>"}
					{service: {account: DATA, subject: "$JS.API.CONSUMER.>"}, to: "JS.data.API.CONSUMER.>"}
					{service: {account: DATA, subject: "$KV.>"}, to: "JS.data.API.$KV.>"}
					{stream: {account: DATA, subject: "_FOLD.*.holders"}}
				]
			}
		}`))
	}
	f := newLossFleet(t, boundedConfig, natstest.Options{Tune: accounts})
	f.set("evicted", "a.1")
	keeper := &lossNode{name: "keeper", dir: t.TempDir(), url: strings.Replace(f.srv.URL(), "//", "//app:p@", 1)}
	keeper.options = []fold.Option{func(c *fold.Config) { c.APIPrefix = "JS.data.API" }}
	f.start(keeper)
	f.evict()
	f.stop(keeper)
	f.start(keeper) // so that it reads the bucket's state at once
	testkit.Eventually(t, "the node has written a marker", func() bool { return len(f.markedTables()) > 0 })

	holdsAll(t, f.awaitCheck(cli.ExitOK, newNodesWait), "another account")
}
