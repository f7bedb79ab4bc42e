package trial

import (
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	lifev1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
)

const (
	// replacedAge is the bucket's max age.
	replacedAge = 8 * time.Second
	// writerRows is how many rows each writer has. It changes them so slowly that it mostly meets evicted ones.
	writerRows, writerPause = 120, 100 * time.Millisecond
)

// replacing is a fleet with fold.KeepEvictedRows on a bucket that evicts.
type replacing struct {
	*trial
	// mu is held for reading during a write, so that its node is not closed meanwhile.
	mu    sync.RWMutex
	nodes []*edge
}

// counters are the rows of one writer, with the values that they must have.
type counters struct {
	name string
	want map[string]int
}

// replaceEveryNode gives each node a successor with an empty directory, one at a time, while rows are changed, deleted
// and created again.
func replaceEveryNode(t *trial) {
	t.changeBucket(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = replacedAge, replacedAge })
	r := &replacing{trial: t}
	for i := range 3 {
		r.nodes = append(r.nodes, t.open(fmt.Sprint("old-", i)))
	}
	writers := []*counters{{"x", map[string]int{}}, {"y", map[string]int{}}}
	for _, c := range writers {
		for i := range writerRows {
			r.step(c, i, false)
		}
	}
	t.awaitEviction()

	stop := make(chan struct{})
	var running []<-chan struct{}
	for _, c := range writers {
		running = append(running, background(func() { r.keepWriting(c, stop) }))
	}
	for i := range r.nodes {
		r.replace(i)
		t.awaitEviction() // so that the next node needs a newer copy
	}
	close(stop)
	for _, done := range running {
		receive(t, "a writer", done)
	}
	t.saw(record.AfterReplacing, "%s", r.compare(writers))
}

// awaitEviction waits until the bucket has lost all that it holds now.
func (t *trial) awaitEviction() {
	last := t.stream().CachedInfo().State.LastSeq
	t.until("the eviction", func() bool { return t.stream().CachedInfo().State.FirstSeq > last })
}

// replace stops a node once its successor is ready, as a rollout does.
func (r *replacing) replace(i int) {
	successor := r.open(fmt.Sprint("new-", i))
	r.until("a new node to be ready", func() bool { return successor.Ready() == nil })

	r.mu.Lock()
	defer r.mu.Unlock()
	r.must(r.nodes[i].Close())
	r.nodes[i] = successor
}

func (r *replacing) keepWriting(c *counters, stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(writerPause):
			r.step(c, i, i%7 == 0)
		}
	}
}

// step deletes a counter or adds 1 to it, through the next node.
func (r *replacing) step(c *counters, i int, deletes bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	id, items := fmt.Sprint(c.name, i%writerRows), r.nodes[i%len(r.nodes)].Tables.Item
	if deletes {
		r.must(items.Delete(r.ctx, key(id)))
		delete(c.want, id)
		return
	}

	_, err := items.Mutate(r.ctx, key(id), func(old *lifev1.Item, _ bool) (*lifev1.Item, error) {
		count, _ := strconv.Atoi(old.GetStamp()) // 0 for a new row
		return item(id, strconv.Itoa(count+1)), nil
	})
	if !errors.Is(err, fold.ErrNotWritten) {
		r.must(err)
		c.want[id]++
	}
}

// compare counts the rows in which the nodes differ from what was written.
func (r *replacing) compare(writers []*counters) string {
	want := map[string]int{}
	for _, c := range writers {
		maps.Copy(want, c.want)
	}

	var lost, revived, wrong int
	for _, db := range r.nodes {
		r.must(db.Sync(r.ctx))
		missing := maps.Clone(want)
		for row, err := range db.Tables.Item.List(r.ctx, lifev1fold.ItemAll()) {
			r.must(err)
			if count, exists := want[row.Key.ID]; !exists {
				revived++
			} else if row.Value.GetStamp() != strconv.Itoa(count) {
				wrong++
			}
			delete(missing, row.Key.ID)
		}
		lost += len(missing)
	}
	return fmt.Sprintf("%d lost, %d revived, %d wrong", lost, revived, wrong)
}
