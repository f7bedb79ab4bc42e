package natsstore_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

// shipped returns a list of subjects in deploy/nats/leaf.conf.
func shipped(t *testing.T, name string) (subjects []string) {
	text, err := os.ReadFile("../../../deploy/nats/leaf.conf")
	testkit.Must(t, err)
	_, rest, _ := strings.Cut(string(text), name+":")
	list, _, _ := strings.Cut(rest, "\n")
	testkit.Must(t, json.Unmarshal([]byte(list), &subjects))
	return subjects
}

// acrossLeaf returns a store of a hub, and the same store through a leaf node with a max_payload of 64 KiB.
func acrossLeaf(t *testing.T, hubPayload int32) (atHub, atLeaf *objects.Guarded) {
	hub, _, atHub := open(t, natstest.Options{Domain: "hub", MaxPayload: hubPayload, Tune: func(o *server.Options) {
		o.LeafNode.Host, o.LeafNode.Port = "127.0.0.1", -1
	}})
	varz, err := natstest.Raw(hub).Varz(nil)
	testkit.Must(t, err)
	remote := &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", varz.LeafNode.Port)}
	leaf := natstest.New(t, natstest.Options{Domain: "site", MaxPayload: 64 << 10, Tune: func(o *server.Options) {
		o.ServerName, o.LeafNode.Remotes = "site", []*server.RemoteLeafOpts{{
			URLs: []*url.URL{remote}, DenyExports: shipped(t, "deny_exports"), DenyImports: shipped(t, "deny_imports"),
		}}
	}})
	nc, err := leaf.Connect()
	testkit.Must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.NewWithDomain(nc, "hub")
	testkit.Must(t, err)
	testkit.Eventually(t, "the leaf node reaches the hub", func() bool {
		_, err := js.Stream(t.Context(), "KV_store")
		return err == nil
	})
	atLeaf, err = natsstore.Open(js, "store", objects.Options{Attempts: 1})
	testkit.Must(t, err)
	return atHub, atLeaf
}

func TestLongListCrossesALeafLink(t *testing.T) {
	atHub, atLeaf := acrossLeaf(t, 64<<10)
	const keys = 100 // their subjects take 110 kB
	for i := range keys {
		key := fmt.Sprint(strings.Repeat(strings.Repeat("k", 199)+"/", 4), i)
		testkit.Must(t, atHub.Put(t.Context(), key, strings.NewReader("v")))
	}
	listed := 0
	for _, err := range atLeaf.List(t.Context(), "") {
		testkit.Must(t, err)
		listed++
	}
	if listed != keys {
		t.Errorf("got %d keys, want %d", listed, keys)
	}
}

func TestChunkThatWouldCloseALeafLinkIsRefused(t *testing.T) {
	atHub, atLeaf := acrossLeaf(t, 1<<20)
	data := noise(300 << 10)
	testkit.Must(t, atHub.Put(t.Context(), "large", bytes.NewReader(data)))
	_, _, err := atLeaf.Get(t.Context(), "large")
	if err == nil || !strings.Contains(err.Error(), "max_payload is 65536") {
		t.Errorf("got %v, want an error that names max_payload", err)
	}
	testkit.Must(t, atLeaf.Put(t.Context(), "fitting", bytes.NewReader(data)))
	r, _, err := atLeaf.Get(t.Context(), "fitting")
	testkit.Must(t, err)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
		t.Errorf("got %d bytes and %v, want the %d that were put", len(got), err, len(data))
	}
}

// A leaf link does not pass the usual subjects, so an upload to a replicated store must do without them.
func TestServersReplicatedUploadAvoidsTheUsualSubjects(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		js := create(t, natstest.NewProcesses(t, v, 3, "").URL(), "store", 3)
		s, err := natsstore.Open(js, "store", objects.Options{})
		testkit.Must(t, err)
		sub, err := js.Conn().SubscribeSync("$O.store.*.*")
		testkit.Must(t, err)
		testkit.Must(t, s.Put(t.Context(), "a", bytes.NewReader(noise(100_000))))
		if n, _, _ := sub.Pending(); n > 0 && v.AtLeast(11) {
			t.Errorf("got %d messages on the usual subjects, want none", n)
		}
	})
}
