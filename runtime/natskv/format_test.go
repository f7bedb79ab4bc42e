package natskv

import (
	"regexp"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfHeaders(t *testing.T) {
	ctx := testkit.Context(t)
	nc, err := natstest.New(t).Connect()
	testkit.Must(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	b, err := Open(ctx, js, "b", BucketConfig{Author: "alice"})
	testkit.Must(t, err)

	asJSON := kv.PutOptions{ContentType: "application/json"}
	testkit.Value(b.Put(ctx, "one", []byte("{}"), asJSON))
	testkit.Value(b.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{
		{Kind: kv.BatchPut, Key: "first", Value: []byte("{}"), Put: asJSON},
		{Kind: kv.BatchDelete, Key: "second"},
	}}))
	testkit.Value(b.WriteBatch(ctx, kv.Batch{Ops: []kv.BatchOp{
		{Kind: kv.BatchPut, Key: "payer"},
		{Kind: kv.BatchPut, Key: "payee"},
		{Kind: kv.BatchPut, Key: "loose", Loose: true},
	}}))

	stream := testkit.Value(js.Stream(ctx, "KV_b"))
	for key, headers := range map[string]map[string]string{
		"one":    {"Fold-Author": "alice", "Content-Type": "application/json"},
		"first":  {"Fold-Author": "alice", "Content-Type": "application/json", "Fold-Batch": "1/2"},
		"second": {"Fold-Author": "alice", "KV-Operation": "DEL", "Fold-Batch": "2/2"},
		"payer":  {"Fold-Batch": "1/3", "Fold-Bound": "2"},
		"loose":  {"Fold-Batch": "3/3", "Fold-Bound": "0"},
	} {
		stored := testkit.Value(stream.GetLastMsgForSubject(ctx, "$KV.b."+key))
		for name, want := range headers {
			testkit.Released(t, "the header "+name+" of key "+key, stored.Header.Get(name), want)
		}
	}

	testkit.Value(b.Create(ctx, "created", nil, kv.PutOptions{}))
	id := testkit.Value(stream.GetLastMsgForSubject(ctx, "$KV.b.created")).Header.Get("Fold-Write")
	if !regexp.MustCompile(`^[\w-]{11}$`).MatchString(id) {
		t.Errorf("a create on one replica has the ID %q, want 11 characters of URL-safe base64", id)
	}

	testkit.Released(t, "the header with a write's ID", headerCallID, "Fold-Write")
	testkit.Released(t, "the header that cancels a write", headerCancels, "Fold-Cancels")
	testkit.Released(t, "the header of a settled fence record", headerSettled, "Fold-Settled")
}
