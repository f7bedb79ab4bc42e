package natsstore_test

import (
	"bytes"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// A store across a leaf node receives what a subscriber of the usual subjects does.
func TestUploadsAvoidTheSubjectsOfOtherStores(t *testing.T) {
	_, js, s := open(t, natstest.Options{})
	ctx := t.Context()
	shared := func() int {
		sub, err := js.Conn().SubscribeSync("$O.store.*.*")
		testkit.Must(t, err)
		testkit.Must(t, s.Put(ctx, "a", bytes.NewReader(noise(100_000))))
		n, _, err := sub.Pending()
		testkit.Must(t, err)
		return n
	}
	if n := shared(); n != 0 {
		t.Errorf("a new store: %d messages on the usual subjects", n)
	}
	testkit.Must(t, js.DeleteObjectStore(ctx, "store"))
	native, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "store"})
	testkit.Must(t, err)
	if n := shared(); n != 3 {
		t.Errorf("an old store: %d messages on the usual subjects", n)
	}
	testkit.Must(t, sidebucket.Of(js, "edge", natsperm.Request).WithStore("store").Maintain(ctx, sidebucket.Files))
	if n := shared(); n != 0 {
		t.Errorf("an updated store: %d messages on the usual subjects", n)
	}
	_, err = native.PutBytes(ctx, "b", noise(10)) // earlier releases use these subjects too
	testkit.Must(t, err)
}
