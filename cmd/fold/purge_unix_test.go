//go:build unix

package main

import (
	"testing"

	"github.com/typedfold/fold/internal/cli"
)

func TestDeleteWithPurge(t *testing.T) {
	w := newRowWorld(t)
	stream, err := w.js.Stream(bounded(t), "KV_test")
	w.must(stream, err)
	wantMarker := func(want string) {
		t.Helper()
		last, err := stream.GetLastMsgForSubject(bounded(t), "$KV.test.route.t.a")
		if err != nil || last.Header.Get("KV-Operation") != want {
			t.Fatalf("the last message is %+v (%v), want a %s", last, err, want)
		}
	}
	const remove = "delete Route tenant=t domain=a"
	w.expect("put Route {tenant: t, domain: a}", cli.ExitOK, "created")
	w.expect(remove+" --purge", cli.ExitOK, "purged")
	wantMarker("PURGE")
	w.expect(remove+" --ignore-not-found", cli.ExitOK, "deleted")
	w.expect(remove+" --purge", 1, "--ignore-not-found")
	wantMarker("DEL")
	w.expect(remove+" --purge --ignore-not-found", cli.ExitOK, "purged")
	wantMarker("PURGE")
}
