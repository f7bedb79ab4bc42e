package exports

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// newExporter returns an exporter without a fold, and with an empty store in NATS.
func newExporter(t *testing.T) (context.Context, *exporter) {
	ctx := testkit.Context(t)
	nc, err := natstest.New(t).Connect()
	testkit.Must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	bucket, err := natskv.Open(ctx, js, "edge", natskv.BucketConfig{})
	testkit.Must(t, err)
	testkit.Must(t, objectstest.CreateInNATS(ctx, js, "edge-artifacts", "edge"))
	a, err := NewArtifacts(base.Config{JS: js, Bucket: "edge", Log: bucket, Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}, nil, kv.Scope{})
	testkit.Must(t, err)
	return ctx, &exporter{Artifacts: a}
}

func nameAt(revision int) string { return fmt.Sprintf("%016x-%016x", revision, 0) }

func TestOnlyAbandonedScopesLoseTheirNewestArtifact(t *testing.T) {
	ctx, e := newExporter(t)
	running, gone := &series{key: "edge-00000000000a"}, &series{key: "edge-00000000000b"}
	scopes := map[*series]kv.Scope{running: testkit.Value(kv.Prefixes("a.")), gone: testkit.Value(kv.Prefixes("a.b."))}
	offer := testkit.Value(json.Marshal(kept.Offer{Peer: "p", Prefixes: []string{"a."}}))
	nc, subject := e.JS.Conn(), peerask.Subject("edge", "edge", 1, "offers")
	testkit.Value(nc.Subscribe(subject, func(m *nats.Msg) { peerask.SendAnswer(nc, m.Reply, offer) }))
	n := newest{name: nameAt(5), at: protocol.Position{Log: 1, Revision: 5}}
	for i, c := range []struct {
		of       *series
		revision int
		first    uint64
		age      time.Duration
		want     worth
	}{
		{running, 4, 1, 0, spare},
		{running, 6, 1, 0, needed},
		{running, 6, 1, abandonAfter, spare},
		{running, 5, 9, forgetAfter, needed},
		{gone, 5, 1, time.Hour, needed},
		{gone, 5, 9, time.Hour, orphaned},
		{gone, 5, 1, forgetAfter, forgotten},
		{e.own, 5, 1, 0, replaceable},
	} {
		info := kv.LogInfo{Created: time.Unix(0, 1), First: c.first, Last: 10}
		n.resume.Scope = scopes[c.of]
		if got := e.worthOf(ctx, stored{name: nameAt(c.revision)}, c.of, n, info, c.age); got != c.want {
			t.Errorf("case %d is worth %d, want %d", i, got, c.want)
		}
	}
}

func TestInventoryLeavesOutWhatUsersHavePublished(t *testing.T) {
	ctx, e := newExporter(t)
	for _, key := range []string{"edge", "edge-00000000000a", "edge-backup", "other"} {
		testkit.Must(t, e.store.Put(ctx, payloadKey(key, nameAt(1)), strings.NewReader("x")))
	}
	testkit.Must(t, e.store.SwapPointer(ctx, pointerKey("edge"), []byte("of a later release"), ""))
	all, err := e.inventory(ctx, time.Now().Add(time.Hour))
	testkit.Must(t, err)
	remove, _ := plan(all, space{files: sidebucket.Unlimited}, orphaned)
	testkit.Must(t, e.remove(ctx, remove))
	var left []string
	for o, err := range e.store.List(ctx, "") {
		testkit.Must(t, err)
		left = append(left, strings.Split(o.Key, "/")[0])
	}
	if want := []string{"edge-backup.payloads", "edge.manifest.json", "edge.payloads", "other.payloads"}; !slices.Equal(left, want) {
		t.Fatalf("the store has %q, want %q", left, want)
	}
}

// A server's crash can bring back such a pointer.
func TestAPointerWithoutArtifactsOrExportersGivesWay(t *testing.T) {
	ctx, e := newExporter(t)
	rows, err := logstore.Open(t.TempDir()+"/store", logstore.Options{})
	testkit.Must(t, err)
	identity := store.Op{Key: store.MetaKey(store.MetaLog), Value: kv.LogIdentity{CreatedUnixNano: 1}.AppendBytes(nil)}
	testkit.Must(t, rows.Apply(ctx, &store.Batch{Ops: []store.Op{identity}}, kv.CursorAt(1)))
	dir := t.TempDir() + "/artifact"
	_, err = artifact.Export(ctx, rows, dir, artifact.ExportOptions{Created: time.Now()})
	testkit.Must(t, errors.Join(err, rows.Close()))
	pointer, err := os.ReadFile(dir + "/MANIFEST.json")
	testkit.Must(t, err)
	wants := map[string]error{"edge": nil, "edge-backup": nil, "edge-00000000000a": objects.ErrNotFound}
	for key := range wants {
		testkit.Must(t, e.store.SwapPointer(ctx, pointerKey(key), pointer, ""))
	}
	all, err := e.inventory(ctx, time.Now())
	testkit.Must(t, err)
	remove, _ := plan(all, space{keys: sidebucket.Unlimited}, orphaned)
	testkit.Must(t, e.remove(ctx, remove))
	for key, want := range wants {
		if _, _, err := e.store.ReadPointer(ctx, pointerKey(key)); !errors.Is(err, want) {
			t.Errorf("the pointer of %s: got %v, want %v", key, err, want)
		}
	}
}

// during is a reader that calls a function instead of returning bytes.
type during func()

func (d during) Read([]byte) (int, error) {
	d()
	return 0, io.EOF
}

func TestUploadOfAnotherScopeIsRemovedOnceItIsAbandoned(t *testing.T) {
	ctx, e := newExporter(t)
	for later, want := range map[time.Duration]error{0: nil, time.Hour: objects.ErrUnavailable} {
		clean := during(func() {
			if _, err := e.cleanUploads(ctx, usage{Now: time.Now().Add(later)}); err != nil {
				t.Error(err)
			}
		})
		err := e.store.Put(ctx, payloadKey("edge-00000000000a", nameAt(1)), io.MultiReader(bytes.NewReader(make([]byte, 2<<20)), clean))
		if !errors.Is(err, want) {
			t.Errorf("cleaned after %v: got %v, want %v", later, err, want)
		}
	}
}
