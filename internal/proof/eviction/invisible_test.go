package eviction

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/internal/testkit"
	codecv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/codec/v1/codecv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
)

const (
	steps = 70
	// rowCount is enough for a plan's check of large changes, which needs ten rows.
	rowCount = 14
	// rowsLabel begins the results that list a node's rows.
	rowsLabel = "rows "
)

// setting is how a bucket evicts, and how it is written.
type setting struct {
	config fold.BucketConfig
	fenced bool
	// stream gives each setting its own sequence for a seed.
	stream uint64
}

// subject is a table with the rows to try on it.
type subject[K key, V proto.Message] struct {
	bucketName string
	desc       *runtime.Desc[K, V]
	keys       []K
	all        runtime.Prefix[K]
	prefixes   []runtime.Prefix[K]
	row        func(*rand.Rand, K) V
	// change modifies a part of a row.
	change func(V)
	// foreign, unless nil, returns a value as another program writes it.
	foreign func(*rand.Rand) []byte
}

// routes have a status field and a unique index.
func routes() subject[routesv1fold.RouteKey, *routesv1.Route] {
	s := subject[routesv1fold.RouteKey, *routesv1.Route]{
		bucketName: "edge",
		desc:       routesv1fold.RouteDesc,
		all:        routesv1fold.RouteAll(),
		prefixes:   []routesv1fold.RoutePrefix{routesv1fold.RouteAll(), routesv1fold.RouteByTenant("t0")},
		row: func(r *rand.Rand, k routesv1fold.RouteKey) *routesv1.Route {
			route := &routesv1.Route{Tenant: k.Tenant, Domain: k.Domain, Origin: fmt.Sprint(r.Uint32())}
			route.Healthy = r.IntN(2) == 0
			if r.IntN(8) == 0 {
				route.Cert = fmt.Append(nil, r.IntN(3))
			}
			return route
		},
		change: func(route *routesv1.Route) { route.Weight++ },
	}
	for i := range rowCount {
		s.keys = append(s.keys, routesv1fold.RouteKey{Tenant: fmt.Sprint("t", i%2), Domain: fmt.Sprint("d", i)})
	}
	return s
}

// jsonRows have members that the schema lacks.
func jsonRows() subject[codecv1fold.SharedKey, *codecv1.Shared] {
	s := subject[codecv1fold.SharedKey, *codecv1.Shared]{
		bucketName: "test",
		desc:       codecv1fold.SharedDesc,
		all:        codecv1fold.SharedAll(),
		prefixes:   []codecv1fold.SharedPrefix{codecv1fold.SharedAll()},
		row: func(r *rand.Rand, k codecv1fold.SharedKey) *codecv1.Shared {
			return &codecv1.Shared{Id: k.ID, Rich: &codecv1.Rich{Text: fmt.Sprint(r.Uint32())}}
		},
		change:  func(row *codecv1.Shared) { row.Rich = &codecv1.Rich{Text: row.GetRich().GetText() + "+"} },
		foreign: func(r *rand.Rand) []byte { return fmt.Appendf(nil, `{"theirs":%d}`, r.Uint32()) },
	}
	for i := range rowCount {
		s.keys = append(s.keys, codecv1fold.SharedKey{ID: fmt.Sprint("s", i)})
	}
	return s
}

func TestEvictionIsInvisible(t *testing.T) {
	byAge := fold.BucketConfig{MaxAge: maxAge}
	withMarkers := fold.BucketConfig{MaxAge: maxAge, MarkerTTL: maxAge}
	bySize := fold.BucketConfig{MaxBytes: maxBytes, DiscardOld: true}

	met := map[string]int{}
	for seed := range testkit.Seeds(t, 4) {
		compare(t, "max age", routes(), setting{config: byAge, stream: 1}, seed, met)
		compare(t, "markers, fenced", routes(), setting{config: withMarkers, fenced: true, stream: 2}, seed, met)
		compare(t, "size", routes(), setting{config: bySize, stream: 3}, seed, met)
		compare(t, "size, JSON", jsonRows(), setting{config: bySize, stream: 4}, seed, met)
	}

	t.Logf("operations on evicted rows: %v", met)
	for _, operation := range operations {
		if met[operation] < 2 {
			t.Errorf("%s met an evicted row %d times, want at least 2", operation, met[operation])
		}
	}
}

// compare plays one sequence without and with eviction, and reports the first result that differs. It adds to met.
func compare[K key, V proto.Message](
	t *testing.T, name string, s subject[K, V], evicting setting, seed uint64, met map[string]int,
) {
	keeping := evicting
	keeping.config = fold.BucketConfig{}

	var want []string
	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, s, keeping, seed)
		w.putAll()
		for range steps {
			w.step()
		}
		want = w.results
	})

	natstest.Virtual(t, func(t *testing.T) {
		w := newWorld(t, s, evicting, seed)
		w.putAll()
		equal := 0
		for step := range steps {
			w.step()
			for ; equal < len(w.results); equal++ {
				if got := w.results[equal]; got != want[equal] {
					t.Fatalf("%s, step %d:\n%s\n\n got %s\nwant %s", name, step, recent(want[:equal]), got, want[equal])
				}
			}
		}

		for operation, n := range w.met {
			met[operation] += n
		}
	})
}

// putAll gives each row its first revision.
func (w *world[K, V]) putAll() {
	for _, k := range w.keys {
		w.put(w.nodes[0], k)
	}
	w.recordRows()

	for _, k := range w.keys {
		for try := 0; len(w.revisions[k.String()]) == 0 && try < 100; try++ { // it was refused as a duplicate
			w.put(w.nodes[0], k)
			w.recordRows()
		}
	}
}

// recent returns the last results, without the lists of rows.
func recent(results []string) string {
	results = slices.DeleteFunc(slices.Clone(results), func(r string) bool { return strings.HasPrefix(r, rowsLabel) })
	return strings.Join(results[max(0, len(results)-12):], "\n")
}
