package ring

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/runtime"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

func key(ring, id string) ringv1fold.OriginKey { return ringv1fold.OriginKey{Ring: ring, OriginID: id} }

func put(ring, id string, weight uint32) ringv1fold.OriginEvent {
	return ringv1fold.OriginEvent{Op: runtime.OpPut, Key: key(ring, id), New: &ringv1.Origin{Ring: ring, OriginId: id, Address: id + ":80", Weight: weight}}
}

func ids(r *Ring) (out []string) {
	for _, m := range r.Members() {
		out = append(out, m.ID)
	}
	return out
}

func TestApplyFollowsTheTable(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	shared := foldtest.Shared()
	db := foldtest.Open(t, ringv1fold.Ring, shared)
	join := func(ring, id string, weight uint32) {
		t.Helper()
		_, err := db.Tables.Origin.Put(ctx, put(ring, id, weight).New)
		must(err)
	}
	join("cdn", "o1", 1)
	join("cdn", "o2", 1)
	join("api", "a1", 1)

	r := NewRings()
	follower := foldtest.Open(t, ringv1fold.Ring, shared, r.Follow())
	expect := func(ring string, want ...string) {
		t.Helper()
		must(follower.Sync(ctx))
		if got := ids(r.Get(ring)); !slices.Equal(got, want) {
			t.Errorf("%s has %q, want %q", ring, got, want)
		}
	}
	expect("cdn", "o1", "o2")
	join("cdn", "o3", 2)
	join("cdn", "o2", 0)
	expect("cdn", "o1", "o3")
	must(db.Tables.Origin.Delete(ctx, key("cdn", "o1")))
	expect("cdn", "o3")
	must(db.Tables.Origin.Delete(ctx, key("cdn", "o3"), fold.Purge()))
	expect("cdn")
	expect("api", "a1")
}

func TestHandler(t *testing.T) {
	r := NewRings()
	db := foldtest.Open(t, ringv1fold.Ring, r.Follow())
	for _, id := range []string{"o1", "o2", "o3"} {
		if _, err := db.Tables.Origin.Put(t.Context(), put("cdn", id, 1).New); err != nil {
			t.Fatal(err)
		}
	}

	get := func(path string) (int, []byte) {
		w := httptest.NewRecorder()
		r.Handler().ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		return w.Code, w.Body.Bytes()
	}
	code, body := get("/cdn/some/path%2Ejpg?size=2")
	var a answer
	if err := json.Unmarshal(body, &a); err != nil || code != 200 {
		t.Fatalf("%d %v %s", code, err, body)
	}
	want, _ := r.Get("cdn").Pick("some/path.jpg")
	if a.Request != "some/path.jpg" || a.Origin.ID != want.ID || len(a.Next) != 2 {
		t.Errorf("%+v, want %s first", a, want.ID)
	}
	if code, body := get("/cdn"); code != 200 || !json.Valid(body) {
		t.Errorf("members: %d %s", code, body)
	}
	if code, body := get("/none"); code != 200 || string(body) != "[]\n" {
		t.Errorf("members of no ring: %d %s", code, body)
	}
	if code, _ := get("/none/x"); code != 503 {
		t.Errorf("request to no ring: %d", code)
	}
}

// Nodes of different versions share the bucket, so an origin's encoding must not change.
func TestOriginEncodingIsPinned(t *testing.T) {
	const want = "\x0a\x03cdn" + "\x12\x02o1" + "\x1a\x04a:80" + "\x20\x02" + "\x2a\x02s1"

	got, err := proto.Marshal(&ringv1.Origin{Ring: "cdn", OriginId: "o1", Address: "a:80", Weight: 2, Session: "s1"})
	if err != nil || string(got) != want {
		t.Errorf("the value is %q (error: %v), want %q", got, err, want)
	}
	if got, want := key("cdn", "o1").String(), "origin.cdn.o1"; got != want {
		t.Errorf("the key is %q, want %q", got, want)
	}
}
