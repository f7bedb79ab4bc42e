// Package before holds feature flags in a map, with nats.go alone.
package before

import (
	"context"
	"encoding/json"
	"log"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

type Flag struct {
	Enabled bool  `json:"enabled"`
	Percent int32 `json:"percent"`
}

type Flags struct {
	sync.RWMutex
	Rows     map[string]Flag
	Revision uint64 // of the last update; only the comparison needs it
}

// Open loads the whole bucket, and follows it until ctx ends.
func Open(ctx context.Context, bucket jetstream.KeyValue) (*Flags, error) {
	w, err := bucket.WatchAll(ctx)
	if err != nil {
		return nil, err
	}
	f := &Flags{Rows: map[string]Flag{}}
	follow := func() {
		for e := <-w.Updates(); e != nil; e = <-w.Updates() {
			f.apply(e)
		}
	}
	follow() // a nil entry ends the initial values
	go follow()
	return f, ctx.Err()
}

func (f *Flags) apply(e jetstream.KeyValueEntry) {
	f.Lock()
	defer f.Unlock()
	f.Revision = e.Revision()
	var flag Flag
	if e.Operation() != jetstream.KeyValuePut {
		delete(f.Rows, e.Key())
	} else if err := json.Unmarshal(e.Value(), &flag); err != nil {
		log.Printf("%q: %v", e.Key(), err)
	} else {
		f.Rows[e.Key()] = flag
	}
}

func (f *Flags) Enabled(app, name string) bool {
	f.RLock()
	defer f.RUnlock()
	return f.Rows["flag."+app+"."+name].Enabled
}
