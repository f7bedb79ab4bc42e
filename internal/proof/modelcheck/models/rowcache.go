package models

import (
	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the row-cache model a writer commits versions of one row, while two readers read it from the store and cache it.

const (
	cacheExact = "a cached row is the stored one"
	cacheFills = "the last version is cached"
	cacheLast  = 4
)

type cacheState struct {
	stored, cached uint8 // versions; 0 is none
	written, done  uint8
	step           uint8 // of the writer
	readers        [2]struct{ step, done, row uint8 }
}

// cacheWorld has the order of steps, which mutations change.
type cacheWorld struct {
	writer, reader [3]string
	mayCache       func(written, done uint64) bool
}

func newCacheWorld() cacheWorld {
	return cacheWorld{[3]string{"invalidate", "write", "end"}, [3]string{"count", "read", "add"}, protocol.MayCache}
}

func (w cacheWorld) next(was cacheState, actor string) (cacheState, bool) {
	s, step := was, ""
	r := &s.readers[0]
	if actor == "reader 2" {
		r = &s.readers[1]
	}
	if actor != "writer" {
		step, r.step = w.reader[r.step], (r.step+1)%3
	} else if s.step > 0 || s.stored < cacheLast {
		step, s.step = w.writer[s.step], (s.step+1)%3
	}
	switch step {
	case "invalidate":
		s.written, s.cached = s.done+1, 0
	case "write":
		s.stored++
	case "end":
		s.done++
	case "count":
		r.done = s.done
	case "read":
		r.row = s.stored
	case "add":
		if w.mayCache(uint64(s.written), uint64(r.done)) {
			s.cached = r.row
		}
		r.done, r.row = 0, 0
	}
	return s, s != was
}

func (w cacheWorld) model() modelcheck.Model[cacheState, string] {
	return modelcheck.Model[cacheState, string]{
		Name: "row-cache", Init: []cacheState{{stored: 1}}, Next: w.next,
		Actions: func(_ cacheState, out []string) []string { return append(out, "writer", "reader 1", "reader 2") },
		Encode: func(s cacheState, out []byte) []byte {
			for _, r := range s.readers {
				out = append(out, r.step, r.done, r.row)
			}
			return append(out, s.stored, s.cached, s.written, s.done, s.step)
		},
		Properties: []modelcheck.Property[cacheState]{
			modelcheck.Always(cacheExact, func(s cacheState) bool { return s.cached == 0 || s.cached == s.stored }),
			modelcheck.Sometimes(cacheFills, func(s cacheState) bool { return s.cached == cacheLast }),
		},
	}
}

func cacheModels() []modelcheck.Case {
	return []modelcheck.Case{modelcheck.CaseOf(newCacheWorld().model(), modelcheck.Options{})}
}

func cacheMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, mutate func(*cacheWorld)) {
		w := newCacheWorld()
		mutate(&w)
		all = append(all, modelcheck.MutationOf("row-cache/"+name, w.model(), modelcheck.Options{}, property, 13))
	}
	add("every read is cached", cacheExact, func(w *cacheWorld) { w.mayCache = func(_, _ uint64) bool { return true } })
	add("the last commit counts as running", cacheFills, func(w *cacheWorld) { w.mayCache = func(written, done uint64) bool { return written < done } })
	add("the row is removed after the write", cacheExact, func(w *cacheWorld) { w.writer = [3]string{"write", "invalidate", "end"} })
	add("the commit ends before the write", cacheExact, func(w *cacheWorld) { w.writer = [3]string{"invalidate", "end", "write"} })
	add("commits are counted after the read", cacheExact, func(w *cacheWorld) { w.reader = [3]string{"read", "count", "add"} })
	return all
}
