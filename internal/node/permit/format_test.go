package permit

import (
	"context"
	"reflect"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/recovery/shares"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// newBucket creates the bucket edge on a server of its own.
func newBucket(t *testing.T) (context.Context, jetstream.JetStream, *natskv.Bucket) {
	ctx, nc := testkit.Context(t), testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	return ctx, js, testkit.Value(natskv.Open(ctx, js, "edge", natskv.BucketConfig{}))
}

func TestFormatOfProgress(t *testing.T) {
	ctx, js, _ := newBucket(t)
	scope := testkit.Value(kv.ParseScope("a.,b."))
	progress := shares.Progress{Format: shares.ProgressFormat, From: 1, To: 2, Issued: 3}
	progress.Vouched.Region = shares.Region{}.With(scope)
	progress.Sources = []shares.Entry{
		{Node: "n1", Scope: shares.ScopeText{Scope: scope}, Applied: 4, Begun: true, Done: true, DoneAt: 5},
		{Node: "n2", Applied: 6},
		{Node: "n3", Applied: 7, Incomplete: true, BegunAt: 8, DoneFirst: 1, DoneTime: 9, KeptUntil: 10},
	}
	const want = `{"format":1,"from_log":"1","to_log":"2","issued":"3","vouched":"a.,b.","sources":[` +
		`{"node":"n1","scope":"a.,b.","applied":"4","begun":true,"done":true,"done_at":"5"},` +
		`{"node":"n2","scope":"\u003e","applied":"6"},` +
		`{"node":"n3","scope":"\u003e","applied":"7","incomplete":true,` +
		`"begun_at":"8","done_first":"1","done_time":"9","kept_until":"10"}]}`

	testkit.Must(t, WriteProgress(ctx, js, "edge", progress))
	bucket := testkit.Value(js.KeyValue(ctx, "edge-permit"))
	testkit.Released(t, "the record of fold recover", testkit.Value(bucket.Get(ctx, "recover")).Value(), want)
	if got, err := ReadProgress(ctx, js, "edge"); !reflect.DeepEqual(got, progress) || err != nil {
		t.Errorf("read %+v, %v; want %+v", got, err, progress)
	}
}

func TestFormatOfPermit(t *testing.T) {
	ctx, js, _ := newBucket(t)
	permit := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, Written: 4}
	const want = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","to_written":"4"}`

	testkit.Must(t, permit.Write(ctx, js, "edge"))
	var stored jetstream.KeyValueEntry
	bucket, err := js.KeyValue(ctx, "edge-permit")
	if err == nil {
		stored, err = bucket.Get(ctx, "adopt-log")
	}
	if err != nil {
		t.Fatalf("the permit is not under its released key: %v", err)
	}
	testkit.Released(t, "the fleet's permit", stored.Value(), want)

	checked := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, Checked: "a.,b."}
	const wantChecked = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","checked_scope":"a.,b."}`
	testkit.Must(t, checked.Write(ctx, js, "edge"))
	testkit.Released(t, "a permit without --force", testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantChecked)

	dated := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, StoreWritten: 5}
	const wantDated = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","store_written":"5"}`
	testkit.Must(t, dated.Write(ctx, js, "edge"))
	testkit.Released(t, "a permit with its store's time",
		testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantDated)

	listing := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, WrittenBack: []WrittenStore{{"a.", 6, 7}}}
	const wantListing = `{"format":1,"to_log":"1","to_revision":"2","issued":"3",` +
		`"written_back":[{"scope":"a.","log":"6","revision":"7"}]}`
	testkit.Must(t, listing.Write(ctx, js, "edge"))
	testkit.Released(t, "a permit that lists its stores",
		testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantListing)

	evicted := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, KeptLog: 4, KeptTo: 5}
	evicted.Whole.First, evicted.Whole.Until = 6, 7
	const wantEvicted = `{"format":1,"to_log":"1","to_revision":"2","issued":"3",` +
		`"kept_log":"4","kept_to":"5","whole":{"first":"6","until":"7"}}`
	testkit.Must(t, evicted.Write(ctx, js, "edge"))
	testkit.Released(t, "a permit that is about evicted rows",
		testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantEvicted)

	testkit.Value(bucket.PutString(ctx, "adopt-log", want))
	if got, ok, err := Read(ctx, js, "edge"); !reflect.DeepEqual(got, permit) || !ok || err != nil {
		t.Errorf("read %+v, %v, %v; want %+v", got, ok, err, permit)
	}
}
