package main

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// foreign stores keys as a client does that does not check them.
func (w *applyWorld) foreign(keys ...string) {
	for _, key := range keys {
		_, err := w.js.Publish(testkit.Context(w.t), "$KV.test."+key, []byte("{}"))
		testkit.Must(w.t, err)
	}
}

func TestForeignKeyIsDeleted(t *testing.T) {
	w := newApplyWorld(t)
	for _, fenced := range []bool{false, true} {
		token := ""
		if fenced {
			w.expect("fence test a", cli.ExitOK)
			token = " --fencing-token a"
		}
		for _, key := range []string{"host.shop:443", "host.é", "host.a*"} {
			w.foreign(key)
			w.expect("delete Host --key "+key+token, cli.ExitOK, "deleted")
			w.expect("delete Host --purge --force --ignore-not-found --key "+key+token, cli.ExitOK, "purged")
			w.holds(map[string]string{})
		}
	}
	w.foreign("host.a:1")
	stored, err := w.bucket.Entry(testkit.Context(t), "host.a:1")
	testkit.Must(t, err)
	_, err = w.bucket.Update(testkit.Context(t), stored.Key, nil, stored.Version, kv.PutOptions{})
	if err == nil || !strings.Contains(err.Error(), "is not allowed in a key") {
		t.Errorf("an update of %q returns %v, want an invalid key", stored.Key, err)
	}
	w.expectNoWrite("delete Host --key host.b:1", cli.ExitFailed, "is not allowed in a key")
}

func TestForeignKeyWithAWildcardGetsAHint(t *testing.T) {
	w := newApplyWorld(t)
	w.raw("host.stays", "{}")
	for _, key := range []string{"host.*", "host.>"} {
		w.foreign(key)
		w.expectNoWrite("delete Host --purge --key "+key, cli.ExitFailed,
			"nats pub '$KV.test."+key+"' '' -H KV-Operation:DEL")
		marker := &nats.Msg{Subject: "$KV.test." + key, Header: nats.Header{"KV-Operation": {"DEL"}}}
		_, err := w.js.PublishMsg(testkit.Context(t), marker)
		testkit.Must(t, err)
		w.holds(map[string]string{"host.stays": "{}"})
	}
}

func TestForeignKeysArePruned(t *testing.T) {
	for name, edit := range map[string]string{"batch": "", "pipeline": "bucket check test --fix --batches=false"} {
		t.Run(name, func(t *testing.T) {
			w := newApplyWorld(t)
			if edit != "" {
				w.expect(edit, cli.ExitOK)
			}
			w.raw("host.old", `{"id":"old"}`)
			w.foreign("host.shop:443", "host.\xff", "host.*", "note.a:1")
			w.file("rows.yaml", "Host: []")
			w.expect("apply -f DIR/rows.yaml --prune Host --force --yes --undo DIR/undo.yaml", cli.ExitOK,
				"3 to delete", "no undo brings back")
			w.holds(map[string]string{"host.*": "{}", "note.a:1": "{}"})
			w.expect("apply -f DIR/undo.yaml --force --yes", cli.ExitOK, "1 to add")
		})
	}
}
