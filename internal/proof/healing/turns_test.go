package healing

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/exports"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// source returns what a new node gets its artifact from.
func (p *exporters) source(js jetstream.JetStream, store objects.Store) *exports.Source {
	a, err := exports.NewArtifacts(base.Config{JS: js, Bucket: "test", Log: p.bucket, Dir: p.TempDir()}, store, kv.Scope{}, pebblestore.Kind())
	testkit.Must(p.T, err)
	return a.Source
}

func TestDownloadsTakeTurns(t *testing.T) {
	p := parallelPeers(t)
	p.first(t.TempDir())
	all := testkit.Value(p.source(p.js, p.store).Candidates(testkit.Context(t)))
	if most := p.downloadsAtOnce(all[0], 20); most != turns {
		t.Errorf("%d downloads ran at once, want %d", most, turns)
	}
}

// turns is how many nodes may download at a time.
const turns = 8

// downloader is a node that fetches an artifact.
type downloader struct {
	tries atomic.Int64 // to get a turn
	began atomic.Bool
}

// downloadsAtOnce lets n nodes fetch an artifact, and returns the most downloads that ran together. No download ends before
// all turns are in use and each other node has been refused one.
func (p *exporters) downloadsAtOnce(m repair.Manifest, n int) int {
	ctx, nodes, errs := testkit.Context(p.T), make([]downloader, n), make([]error, n)
	p.countTries(nodes)
	var (
		mu            sync.Mutex
		running, most int
	)
	add := func(change int) int {
		mu.Lock()
		defer mu.Unlock()
		running += change
		most = max(most, running)
		return running
	}
	var wg sync.WaitGroup
	held := make(chan struct{})
	finish := sync.OnceFunc(func() { close(held); wg.Wait() })
	defer finish()
	for i := range nodes {
		js, err := jetstream.New(p.connect(nats.CustomInboxPrefix(inboxOf(i))))
		testkit.Must(p.T, err)
		s := p.source(js, faulty{Store: p.store, pointer: func() error { return nil }, payload: func() func() {
			add(1)
			nodes[i].began.Store(true)
			<-held
			return func() { add(-1) }
		}})
		wg.Go(func() {
			a, err := s.Fetch(ctx, m)
			if err == nil {
				err = a.Close()
			}
			errs[i] = err
		})
	}
	testkit.Eventually(p.T, "all turns are in use", func() bool { return add(0) >= turns })
	for i := range nodes {
		testkit.Eventually(p.T, "the node downloads, or tries again", func() bool { return nodes[i].began.Load() || nodes[i].tries.Load() > 1 })
	}
	finish()
	testkit.Must(p.T, errors.Join(errs...))
	return most
}

func inboxOf(node int) string { return fmt.Sprint("_DOWNLOADER", node) }

// countTries counts each node's requests to read a turn.
func (p *exporters) countTries(nodes []downloader) {
	const turn = "$KV.test-turns.download."
	nc := p.connect()
	_, err := nc.Subscribe("$JS.API.>", func(m *nats.Msg) {
		if !strings.Contains(m.Subject, turn) && !bytes.Contains(m.Data, []byte(turn)) {
			return
		}
		for i := range nodes {
			if strings.HasPrefix(m.Reply, inboxOf(i)+".") {
				nodes[i].tries.Add(1)
			}
		}
	})
	testkit.Must(p.T, errors.Join(err, nc.FlushWithContext(testkit.Context(p.T))))
}
