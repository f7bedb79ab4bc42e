package natsstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

func dial(url string) (jetstream.JetStream, error) {
	nc, err := natstest.Connect(url, nats.ReconnectWait(20*time.Millisecond))
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
}

// create creates a store beside the bucket "edge".
func create(t *testing.T, url, name string, replicas int) jetstream.JetStream {
	t.Helper()
	js, err := dial(url)
	testkit.Must(t, err)
	t.Cleanup(js.Conn().Close)
	_, err = js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "edge", Replicas: replicas})
	testkit.Must(t, err)
	testkit.Must(t, objectstest.CreateInNATS(t.Context(), js, name, "edge"))
	return js
}

// connected is a store that closes its connection.
type connected struct {
	*objects.Guarded
	nc *nats.Conn
}

func (c connected) Close() error {
	defer c.nc.Close()
	return c.Guarded.Close()
}

// harness calls start once, in the parent process. A place is the servers' URL and a store's name.
func harness(replicas int, start func() string) objectstest.Harness {
	url, places := "", 0
	return objectstest.Harness{
		Processes: true,
		Place: func(t *testing.T) string {
			places++
			if url == "" {
				url = start()
			}
			name := fmt.Sprint("store", places)
			js := create(t, url, name, replicas)
			for _, stream := range []string{"OBJ_" + name, "KV_" + name} {
				s, err := js.Stream(t.Context(), stream)
				testkit.Must(t, err)
				if s.CachedInfo().Config.Replicas != replicas {
					t.Fatalf("%s has %d replicas, want %d", stream, s.CachedInfo().Config.Replicas, replicas)
				}
			}
			return url + " " + name
		},
		Open: func(_ context.Context, place string) (objects.Store, error) {
			url, name, _ := strings.Cut(place, " ")
			js, err := dial(url)
			if err != nil {
				return nil, err
			}
			s, err := natsstore.Open(js, name, objects.Options{})
			return connected{s, js.Conn()}, err
		},
		Leftovers: leftovers,
	}
}

// leftovers counts the objects with chunks that no key refers to.
func leftovers(ctx context.Context, place string) (int, error) {
	url, name, _ := strings.Cut(place, " ")
	js, err := dial(url)
	if err != nil {
		return 0, err
	}
	defer js.Conn().Close()
	stream, err := js.Stream(ctx, "OBJ_"+name)
	if err != nil {
		return 0, err
	}
	info, err := stream.Info(ctx, jetstream.WithSubjectFilter("$O."+name+".C.>"))
	if err != nil {
		return 0, err
	}
	s, err := natsstore.Open(js, name, objects.Options{})
	if err != nil {
		return 0, err
	}
	n := len(info.State.Subjects)
	for o, err := range s.List(ctx, "") {
		if err != nil {
			return 0, err
		} else if o.Size > 8<<10 {
			n--
		}
	}
	if n < 0 {
		return 0, fmt.Errorf("%d keys refer to no object", -n)
	}
	return n, nil
}

func TestConformanceOnOneServer(t *testing.T) {
	testkit.Long(t)
	objectstest.RunConformance(t, harness(1, func() string { return natstest.NewProcess(t, natstest.Oldest, "").URL() }))
}

func TestConformanceOnThreeServers(t *testing.T) {
	testkit.Long(t)
	objectstest.RunConformance(t, harness(3, func() string { return natstest.NewProcesses(t, natstest.Newest, 3, "").URL() }))
}

func noise(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(data)
	return data
}

// pausing is a reader that calls a function instead of returning bytes.
type pausing func()

func (p pausing) Read([]byte) (int, error) {
	p()
	return 0, io.EOF
}

func open(t *testing.T, o natstest.Options) (*natstest.Server, jetstream.JetStream, *objects.Guarded) {
	server := natstest.New(t, o)
	js := create(t, server.URL(), "store", 1)
	s, err := natsstore.Open(js, "store", objects.Options{Attempts: 20, Backoff: 10 * time.Millisecond})
	testkit.Must(t, err)
	return server, js, s
}

func TestInterleavedUploadsAreObjectsOfNATS(t *testing.T) {
	_, js, s := open(t, natstest.Options{MaxPayload: 8 << 10})
	ctx, data := t.Context(), noise(100_000)
	between := pausing(func() { _ = s.Put(ctx, "other", bytes.NewReader(data[1:])) })
	testkit.Must(t, s.Put(ctx, "a", io.MultiReader(bytes.NewReader(data[:50_000]), between, bytes.NewReader(data[50_000:]))))
	for _, at := range []int64{0, 4096, 60_000, 99_999} {
		r, _, err := s.GetFrom(ctx, "a", at)
		testkit.Must(t, err)
		testkit.Must(t, iotest.TestReader(r, data[at:]))
		testkit.Must(t, r.Close())
	}
	native, err := js.ObjectStore(ctx, "store")
	testkit.Must(t, err)
	all, err := native.List(ctx)
	testkit.Must(t, err)
	if len(all) != 2 {
		t.Fatalf("nats.go lists %d objects", len(all))
	}
	got, err := native.GetBytes(ctx, all[1].Name) // it checks the digest
	testkit.Must(t, err)
	if !bytes.Equal(got, data) {
		t.Fatalf("nats.go reads %d other bytes from %s", len(got), all[1].Name)
	}
}

func TestDownloadResumesAfterARestart(t *testing.T) {
	server, _, s := open(t, natstest.Options{})
	data := noise(1 << 20)
	testkit.Must(t, s.Put(t.Context(), "a", bytes.NewReader(data)))
	r, _, err := s.Get(t.Context(), "a")
	testkit.Must(t, err)
	defer r.Close()
	got, err := io.ReadAll(io.MultiReader(io.LimitReader(r, 300_000), pausing(func() { testkit.Must(t, server.Restart()) }), r))
	testkit.Must(t, err)
	if !bytes.Equal(got, data) {
		t.Fatalf("read %d other bytes", len(got))
	}
}

func TestReplacedObjectEndsItsDownload(t *testing.T) {
	_, _, s := open(t, natstest.Options{})
	testkit.Must(t, s.Put(t.Context(), "a", bytes.NewReader(noise(1<<20))))
	r, _, err := s.Get(t.Context(), "a")
	testkit.Must(t, err)
	defer r.Close()
	replace := pausing(func() { testkit.Must(t, s.Put(t.Context(), "a", bytes.NewReader(make([]byte, 1<<20)))) })
	if _, err := io.ReadAll(io.MultiReader(io.LimitReader(r, 1), replace, r)); !errors.Is(err, objects.ErrChanged) {
		t.Fatalf("read: %v", err)
	}
}

func TestCleanedUploadFails(t *testing.T) {
	server, _, s := open(t, natstest.Options{})
	ctx, half := t.Context(), noise(1<<20)
	clean := pausing(func() { _ = s.CleanUploads(ctx, "", 0) })
	err := s.Put(ctx, "a", io.MultiReader(bytes.NewReader(half), clean, bytes.NewReader(half)))
	if _, stat := s.Stat(ctx, "a"); err == nil || !errors.Is(stat, objects.ErrNotFound) {
		t.Fatalf("put: %v; stat: %v", err, stat)
	}
	if n, err := leftovers(ctx, server.URL()+" store"); n != 0 || err != nil {
		t.Fatalf("%d leftovers, %v", n, err)
	}
}

func TestURLs(t *testing.T) {
	_, js, s := open(t, natstest.Options{})
	testkit.Must(t, s.Put(t.Context(), "folder/a", strings.NewReader("x")))
	for url, want := range map[string]string{
		"nats://store/folder": "<nil>", "nats://store": "not found", "nats://other": "no such bucket",
		"nats://store:1": "A-Z a-z 0-9", "nats://user:secret@store": "takes no user",
	} {
		s, err := objects.Openers{"nats": natsstore.Opener(js)}.Open(t.Context(), url, objects.Options{})
		if err == nil {
			_, err = s.Stat(t.Context(), "a")
		}
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: %s, want %s", url, got, want)
		}
	}
}
