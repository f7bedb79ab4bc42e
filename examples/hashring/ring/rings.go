package ring

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/typedfold/fold"

	ringv1 "github.com/typedfold/fold/examples/hashring/gen/ring/v1"
	"github.com/typedfold/fold/examples/hashring/gen/ring/v1/ringv1fold"
)

// Bucket is the logical bucket of the origins, as their schema names it.
const Bucket = "ring"

// Rings holds a fold's rings by name. Pass the result of Follow to fold.Open, then call Get. Reads take no lock.
type Rings struct {
	current atomic.Pointer[map[string]*Ring] // replaced, never changed
}

// NewRings returns an empty set of rings.
func NewRings() *Rings {
	r := &Rings{}
	r.current.Store(&map[string]*Ring{})
	return r
}

// Get returns the named ring, which is empty if it has no origins.
func (r *Rings) Get(name string) *Ring {
	if ring := (*r.current.Load())[name]; ring != nil {
		return ring
	}
	return &Ring{}
}

// Follow returns the option of fold.Open that keeps the rings up to date. It lists the tables that Apply reads.
func (r *Rings) Follow() fold.Option {
	return fold.Follow(r.Apply, ringv1fold.OriginDesc)
}

// Apply is the function for fold.Follow. It gets the stored origins first, and then each change.
func (r *Rings) Apply(_ context.Context, c fold.Changes) error {
	r.rebuild(fold.Events(c, ringv1fold.OriginDesc))
	return nil
}

// rebuild replaces the rings that the events change, all at once.
func (r *Rings) rebuild(events []ringv1fold.OriginEvent) {
	changed := map[string]map[string]Member{}
	for _, e := range events {
		members := changed[e.Key.Ring]
		if members == nil {
			members = map[string]Member{}
			for _, m := range r.Get(e.Key.Ring).Members() {
				members[m.ID] = m
			}
			changed[e.Key.Ring] = members
		}
		if e.New == nil {
			delete(members, e.Key.OriginID)
		} else {
			members[e.Key.OriginID] = memberOf(e.New)
		}
	}
	rings := maps.Clone(*r.current.Load())
	for name, members := range changed {
		rings[name] = New(slices.Collect(maps.Values(members))...)
		if len(rings[name].Members()) == 0 {
			delete(rings, name)
		}
	}
	r.current.Store(&rings)
}

func memberOf(o *ringv1.Origin) Member {
	return Member{ID: o.GetOriginId(), Address: o.GetAddress(), Weight: o.GetWeight()}
}

// Handler answers GET /{ring} with the members of a ring, and GET /{ring}/{request} with the origin of a request and
// those to try after it. The request is the rest of the path, percent-decoded, without a leading slash or the query.
func (r *Rings) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{ring}", func(w http.ResponseWriter, req *http.Request) {
		writeJSON(w, append([]Member{}, r.Get(req.PathValue("ring")).Members()...))
	})
	mux.HandleFunc("GET /{ring}/{request...}", func(w http.ResponseWriter, req *http.Request) {
		order := r.Get(req.PathValue("ring")).Order(req.PathValue("request"))
		if len(order) == 0 {
			http.Error(w, "this ring has no origin", http.StatusServiceUnavailable)
			return
		}
		writeJSON(w, answer{Request: req.PathValue("request"), Origin: order[0], Next: order[1:]})
	})
	return mux
}

type answer struct {
	Request string   `json:"request"`
	Origin  Member   `json:"origin"`
	Next    []Member `json:"next"`
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the client disconnected
}
