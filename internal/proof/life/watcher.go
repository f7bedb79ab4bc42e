package life

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/proof/life/judge"
	"github.com/typedfold/fold/internal/proof/life/record"
)

// watcher is a program without fold: a plain WatchAll into a map. It is safe for concurrent use.
type watcher struct {
	mu     sync.Mutex
	rows   map[string]record.Row
	cancel context.CancelFunc // ends the current watch
}

// startWatchers starts the plain watchers, which end with ctx.
func (w *world) startWatchers(ctx context.Context) {
	go w.edgeWatcher.follow(ctx, w.js, record.Edge, nil)
	go w.registryWatcher.follow(ctx, w.js, record.Tunnels, w.records)
}

// follow watches a bucket until ctx ends. It starts over whenever a watch ends. If records is not nil, it gets each update.
func (p *watcher) follow(ctx context.Context, js jetstream.JetStream, bucket string, records *record.File) {
	for sleep(ctx, 200*time.Millisecond) == nil {
		watching, cancel := context.WithCancel(ctx)
		p.mu.Lock()
		p.rows, p.cancel = map[string]record.Row{}, cancel
		p.mu.Unlock()
		began := time.Now()
		unanswered := time.AfterFunc(tryTimeout/2, cancel)
		watch, err := watchAll(watching, js, bucket)
		unanswered.Stop()
		if err == nil {
			p.receive(watch, began, records)
		}
		cancel()
	}
}

func watchAll(ctx context.Context, js jetstream.JetStream, name string) (jetstream.KeyWatcher, error) {
	bucket, err := js.KeyValue(ctx, name)
	if err != nil {
		return nil, err
	}
	return bucket.WatchAll(ctx)
}

func (p *watcher) receive(watch jetstream.KeyWatcher, began time.Time, records *record.File) {
	for entry := range watch.Updates() {
		if entry == nil {
			continue
		}
		row, isRow := judge.RowOf(entry)
		p.mu.Lock()
		if isRow {
			p.rows[row.Key] = row
		} else {
			delete(p.rows, row.Key)
		}
		p.mu.Unlock()
		if records != nil {
			records.Add(record.Record{Kind: record.Watched, Start: began, End: time.Now(), Wrote: []record.Row{row}})
		}
	}
}

// restart ends the current watch. A plain watcher does not notice that its bucket was re-created.
func (p *watcher) restart() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cancel != nil {
		p.cancel()
	}
}

func (p *watcher) all() []record.Row {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Values(p.rows))
}
