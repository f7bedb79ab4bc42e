package healing

import (
	"bytes"
	"errors"
	"net"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/runtime/natskv"
)

// This file tests what a new node asks its peers on a bucket that never evicts. The sleeps are on virtual time.

// withLastingRows runs a test on such a bucket, whose first node has the option and the rows a.0 to a.2.
func withLastingRows(t *testing.T, option fold.Option, test func(f *plainFleet, first *itemDB)) {
	natstest.Virtual(t, func(t *testing.T) {
		f := &plainFleet{T: t, ctx: testkit.Within(t, 5*time.Hour), server: natstest.New(t)}
		f.js = testkit.Value(jetstream.New(f.connect()))
		first := f.open(t.TempDir(), nodetest.Create, option)
		f.put(first, "a", 3, "")
		test(f, first)
	})
}

// recreate replaces the bucket with an empty one, and gives its nodes the time to notice.
func (f *plainFleet) recreate() {
	testkit.Must(f.T, f.js.DeleteKeyValue(f.ctx, "edge"))
	time.Sleep(time.Second) // so that it has another creation time
	testkit.Value(natskv.Open(f.ctx, f.js, "edge", natskv.BucketConfig{}))
	time.Sleep(time.Minute)
}

// putRaw writes a value without a node.
func (f *plainFleet) putRaw(key, value string) {
	testkit.Value(testkit.Value(f.js.KeyValue(f.ctx, "edge")).PutString(f.ctx, key, value))
}

// heldTexts are the cause of a wait on a re-created bucket, and the ways out.
var heldTexts = []string{"was re-created", "holds the rows of the earlier one", "fold recover", "stop those nodes"}

func TestANewNodeWaitsUntilTheSurvivorOfAnEarlierBucketStops(t *testing.T) {
	for name, c := range map[string]struct{ survivor, newcomer fold.Option }{
		"on disk":              {nil, nil},
		"a survivor in memory": {fold.InMemory(), nil},
		"a new node in memory": {nil, fold.InMemory()},
	} {
		t.Run(name, func(t *testing.T) {
			withLastingRows(t, c.survivor, func(f *plainFleet, survivor *itemDB) {
				f.recreate()
				dir := f.TempDir()
				n := f.begin(dir, c.newcomer)
				n.wantWaiting(heldTexts...)
				n.stop(heldTexts...)

				n = f.begin(dir, c.newcomer)
				n.wantWaiting(heldTexts...)
				f.wantRows(survivor, 3)
				_ = survivor.Close() // it may report the lost bucket
				n.wantReleased(0)
			})
		})
	}
}

func TestANodeWithoutLastingRowsHoldsNoNewNode(t *testing.T) {
	withLastingRows(t, fold.InMemory(), func(f *plainFleet, first *itemDB) {
		testkit.Value(first.Tables.Item.DeleteAll(f.ctx, lifev1fold.ItemAll()))
		f.putRaw("item.stray.0", "not JSON")
		testkit.Must(f.T, first.Sync(f.ctx))
		f.recreate()
		f.begin(f.TempDir()).wantReleased(0)
	})
}

// The recovery of nodes on disk is tested with the command, in cmd/fold.
func TestANewNodeWaitsUntilTheRowsOfASurvivorInMemoryAreWrittenAgain(t *testing.T) {
	withLastingRows(t, fold.InMemory(), func(f *plainFleet, survivor *itemDB) {
		f.recreate()
		n := f.begin(f.TempDir())
		n.wantWaiting(append(heldTexts, "write the rows again")...)

		for _, key := range []string{"item.a.0", "item.a.1", "item.a.2"} {
			f.putRaw(key, `{"stamp":"again"}`)
		}
		n.wantReleased(3)
		f.wantRows(survivor, 3)
	})
}

func TestOneWriteToARecreatedBucketReleasesNoNewNode(t *testing.T) {
	for name, option := range map[string]fold.Option{"on disk": nil, "in memory": fold.InMemory()} {
		t.Run(name, func(t *testing.T) {
			withLastingRows(t, option, func(f *plainFleet, survivor *itemDB) {
				f.recreate()
				f.putRaw("item.b.0", `{"stamp":"new"}`)
				f.begin(f.TempDir()).wantWaiting(heldTexts...)
				f.wantServed(survivor, "a", true)
			})
		})
	}
}

func TestANewNodeGetsTheLastGoodValueBehindARejectedOne(t *testing.T) {
	for name, option := range map[string]fold.Option{"alone": nil, "in the fleet": fold.Join("first", nil)} {
		t.Run(name, func(t *testing.T) {
			withLastingRows(t, option, func(f *plainFleet, first *itemDB) {
				f.putRaw("item.a.0", "not JSON")
				f.putRaw("item.never.0", "not JSON")
				time.Sleep(time.Minute)

				// The third node can get the value only from the second.
				for peer, hops := first, 0; hops < 2; hops++ {
					db := f.begin(f.TempDir()).wantReleased(3)
					row, _, err := db.Tables.Item.GetRow(f.ctx, itemKey("a", 0))
					if got := row.Value.GetStamp(); got != "old" || row.Stale == nil || err != nil {
						f.Fatalf("got the stamp %q, the rejection %v and the error %v; want old, one and none",
							got, row.Stale, err)
					}
					testkit.Must(f.T, peer.Close())
					peer = db
				}
			})
		})
	}
}

// peerRequest matches what a node publishes to its peers, or about the roster.
var peerRequest = regexp.MustCompile(`(?m)^H?PUB (_FOLD\.[^\s_]+|\S+edge-fleet\S*)[ _]`)

// requestsOfARun returns the subjects of those, from a node's start until it has run for half an hour.
func (f *plainFleet) requestsOfARun(dir string) (subjects []string) {
	var mu sync.Mutex
	var sent bytes.Buffer
	link := f.server.Tap(func(c net.Conn, p []byte) (int, error) {
		mu.Lock()
		sent.Write(p)
		mu.Unlock()
		return c.Write(p)
	}, nil)
	nc := testkit.Value(natstest.Connect(f.server.URL(), link))
	defer nc.Close()

	db, err := fold.Open(f.ctx, nc, dir, lifev1fold.Edge, nodetest.Log(f.T), nodetest.NoBallast, onVirtualTime)
	testkit.Must(f.T, err)
	f.wantRows(db, 3)
	time.Sleep(30 * time.Minute)
	testkit.Must(f.T, errors.Join(db.Close(), nc.Flush()))

	mu.Lock()
	defer mu.Unlock()
	for _, match := range peerRequest.FindAllStringSubmatch(sent.String(), -1) {
		subjects = append(subjects, match[1])
	}
	slices.Sort(subjects)
	return subjects
}

func TestABucketThatNeverEvictsCostsThreeRequestsAtTheFirstStart(t *testing.T) {
	for name, option := range map[string]fold.Option{"without a roster": nil, "with one": fold.Join("first", nil)} {
		t.Run(name, func(t *testing.T) {
			withLastingRows(t, option, func(f *plainFleet, first *itemDB) {
				f.put(first, "a", 1, "") // the overwrite leaves a gap, as an eviction would
				dir := f.TempDir()
				want := []string{"$JS.API.STREAM.INFO.KV_edge-fleet", "_FOLD.edge.holders", "_FOLD.edge.holding.tables"}
				if got := f.requestsOfARun(dir); !slices.Equal(got, want) {
					f.Errorf("the first start makes the requests %q, want %q", got, want)
				}
				if got := f.requestsOfARun(dir); len(got) > 0 {
					f.Errorf("a restart makes the requests %q, want none", got)
				}
			})
		})
	}
}
