package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	goruntime "runtime"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/client"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const (
	hitsAddr = "nova://bench/hits"
	counters = 100_000
	writers  = 8
)

// hitsRoles share one stream of hits on random counters.
var hitsRoles = map[string]func(*side, context.Context) (result, error){
	"hits-fill": (*side).fillHits, "hits-read": (*side).readHits, "project": (*side).projectHits, "naive": (*side).naive,
	"in-memory": (*side).inMemory,
}

var projectPart = part{"project", []string{"hits-fill"}, []string{"hits-read", "project", "naive", "in-memory"}, func(b *bench) {
	b.ratio("project/read", b.pairs("project", "hits-read", result.rate), 0.5, false)
	b.ratio("project/naive", b.pairs("project", "naive", result.rate), 10, false)
	b.ratio("project/in-memory", b.pairs("project", "in-memory", result.rate), 0, false)
	b.ratio("in-memory/read", b.pairs("in-memory", "hits-read", result.rate), 0, false)
	b.ratio("project/peak-mb", b.median("project", func(r result) float64 { return r.PeakMB }), 0, true)
}}

var decidePart = part{"decide", nil, []string{"append-match", "producer-match", "decide", "decide-8", "far-1", "far-32"}, func(b *bench) {
	p50 := func(r result) float64 { return r.P50 }
	b.ratio("decide/match", b.pairs("decide", "append-match", p50), 1.3, true)
	b.ratio("decide/producer", b.pairs("decide", "producer-match", p50), 0, true)
	b.ratio("decide-8/p50-us", b.median("decide-8", p50), 0, true)
	b.ratio("decide-8/p99-us", b.median("decide-8", func(r result) float64 { return r.P99 }), 0, true)
	b.ratio("decide-8/least-share", b.median("decide-8", func(r result) float64 { return r.Share }), 0, false)
	b.ratio("decide-32/decide-1", b.pairs("far-32", "far-1", result.rate), 6, false)
}}

// hit returns a record of bodyBytes.
func hit(counter int) *pb.Hit { return &pb.Hit{Page: uint32(1 + counter), Padding: body[:bodyBytes-7]} }

func (s *side) fillHits(ctx context.Context) (result, error) {
	if err := s.c.CreateStream(ctx, s.addr, client.StreamConfig{Memory: s.o.memory}); err != nil {
		return result{}, err
	}
	m, random, stream := s.startMeter(), rand.New(rand.NewPCG(1, 1)), tf.NewHitsStream(s.c, s.addr)
	for left := s.o.hits; left > 0; left -= 1000 {
		hits := make([]*pb.Hit, min(left, 1000))
		for i := range hits {
			hits[i] = hit(random.IntN(counters))
		}
		if _, err := stream.Append(ctx, hits...); err != nil {
			return result{}, err
		}
	}
	return m.done(s.o.hits), nil
}

func (s *side) readHits(ctx context.Context) (result, error) {
	m, n := s.startMeter(), 0
	for _, err := range s.c.Read(ctx, s.addr, client.ReadOptions{}) {
		n++
		if err != nil {
			return result{}, err
		}
	}
	return m.done(n), s.has(ctx, n)
}

func countHit(tx *tf.HitsTx, r tf.HitsRecord) error {
	page, ok, err := tx.Page.Get(tf.PageKey{ID: r.Value.Page})
	if err != nil {
		return err
	}
	if !ok {
		page = &pb.Page{Id: r.Value.Page}
	}
	page.Hits++
	return tx.Page.Put(page)
}

// projected calls f with a hydrated projection that has a new store and its own connection.
func (s *side) projected(ctx context.Context, f func(*tf.HitsProjection) error) error {
	c, err1 := client.New(s.o.at.Stream)
	dir, err2 := os.MkdirTemp(s.o.dir, "store")
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	store, err := pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1})
	if err != nil {
		return err
	}
	o := runtime.ProjectionOptions{Options: runtime.Options{Logger: slog.New(slog.DiscardHandler)}}
	p, err := tf.ProjectHits(ctx, tf.NewHitsStream(c, s.addr), store, countHit, o)
	if err != nil {
		return errors.Join(err, store.Close())
	}
	if err = p.WaitHydrated(ctx); err == nil {
		err = f(p)
	}
	return errors.Join(err, p.Close())
}

func (s *side) projectHits(ctx context.Context) (r result, err error) {
	m := s.startMeter()
	err = s.projected(ctx, func(p *tf.HitsProjection) error {
		r = m.done(s.o.hits)
		r.PeakMB = peakMB()
		sum := 0
		for row, err := range p.Page.List(ctx, tf.PageAll()) {
			if err != nil {
				return err
			}
			sum += int(row.Value.Hits)
		}
		return s.has(ctx, sum)
	})
	return r, err
}

func peakMB() float64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	if goruntime.GOOS == "darwin" {
		return float64(u.Maxrss) / 1e6
	}
	return float64(u.Maxrss) * 1024 / 1e6
}

// naive commits each record's row and position to Pebble by itself, without a sync and with the cache and memtable of a
// fold. It stops after a million records.
func (s *side) naive(ctx context.Context) (_ result, err error) {
	dir, err := os.MkdirTemp(s.o.dir, "naive")
	if err != nil {
		return result{}, err
	}
	m, n := s.startMeter(), min(s.o.hits, 1_000_000)
	db, err := pebble.Open(dir, &pebble.Options{CacheSize: 64 << 20, MemTableSize: 16 << 20})
	if err != nil {
		return result{}, err
	}
	defer func() { err = errors.Join(err, db.Close(), os.RemoveAll(dir)) }()
	for r, err := range tf.NewHitsStream(s.c, s.addr).Read(ctx, client.ReadOptions{Limit: uint64(n)}) {
		if err == nil {
			err = commitHit(db, r)
		}
		if err != nil {
			return result{}, err
		}
	}
	return m.done(n), nil
}

// inMemory does the least that keeps the same rows: it decodes each record, counts it in a Go map, and stores nothing.
func (s *side) inMemory(ctx context.Context) (result, error) {
	m, n := s.startMeter(), 0
	pages, h := map[uint32]*pb.Page{}, new(pb.Hit)
	for r, err := range s.c.Read(ctx, s.addr, client.ReadOptions{}) {
		if err == nil {
			err = proto.Unmarshal(r.Body, h)
		}
		if err != nil {
			return result{}, err
		}
		page := pages[h.Page]
		if page == nil {
			page = &pb.Page{Id: h.Page}
			pages[h.Page] = page
		}
		page.Hits++
		n++
	}
	return m.done(n), s.has(ctx, n)
}

func commitHit(db *pebble.DB, r tf.HitsRecord) error {
	key, page := binary.BigEndian.AppendUint32([]byte("page."), r.Value.Page), &pb.Page{Id: r.Value.Page}
	value, closer, err := db.Get(key)
	if err == nil {
		err = errors.Join(proto.Unmarshal(value, page), closer.Close())
	}
	if err != nil && !errors.Is(err, pebble.ErrNotFound) {
		return fmt.Errorf("read a counter: %w", err)
	}
	page.Hits++
	value, err = proto.Marshal(page)
	b := db.NewBatch()
	return errors.Join(err, b.Set(key, value, nil), b.Set([]byte("next"), binary.AppendUvarint(nil, r.SeqNum+1), nil), b.Commit(pebble.NoSync), b.Close())
}

func (s *side) appendMatch(ctx context.Context) (result, error) {
	next := uint64(0)
	return s.each(func() error {
		_, err := s.c.AppendMatch(ctx, s.addr, next, client.Record{Body: body})
		next++
		return err
	})
}

func (s *side) producerMatch(ctx context.Context) (result, error) {
	p, err := s.c.OpenStream(ctx, s.addr)
	if err != nil {
		return result{}, err
	}
	next := uint64(0)
	r, err := s.each(func() error {
		_, err := p.AppendMatch(ctx, next, client.Record{Body: body})
		next++
		return err
	})
	return r, errors.Join(err, closeProducer(ctx, p))
}

// decideHit reads a counter and appends a hit on it.
func decideHit(ctx context.Context, p *tf.HitsProjection, counter int) error {
	_, err := p.Decide(ctx, func(v tf.HitsView) ([]*pb.Hit, error) {
		h := hit(counter)
		_, _, err := v.Page.Get(ctx, tf.PageKey{ID: h.Page})
		return []*pb.Hit{h}, err
	})
	return err
}

func (s *side) decide(ctx context.Context) (r result, err error) {
	err = s.projected(ctx, func(p *tf.HitsProjection) (err error) {
		r, err = s.each(func() error { return decideHit(ctx, p, 0) })
		return err
	})
	return r, err
}

// decideRacing has several projections decide without a pause, until they have made the appends between them.
func (s *side) decideRacing(ctx context.Context) (result, error) {
	var ready, made atomic.Int64
	took, start := make([][]time.Duration, writers), make(chan struct{})
	g, running := errgroup.WithContext(ctx)
	for i := range writers {
		g.Go(func() error {
			return s.projected(running, func(p *tf.HitsProjection) error {
				if ready.Add(1) == writers {
					close(start)
				}
				select {
				case <-start:
				case <-running.Done():
				}
				for {
					began := time.Now()
					err := decideHit(running, p, i)
					took[i] = append(took[i], time.Since(began))
					if err != nil || made.Add(1) >= int64(s.o.appends) {
						return err
					}
				}
			})
		})
	}
	if err := g.Wait(); err != nil {
		return result{}, err
	}
	r, least := times(slices.Concat(took...)), slices.MinFunc(took, func(a, b []time.Duration) int { return len(a) - len(b) })
	r.Share = float64(len(least)*writers) / float64(r.Records)
	return r, s.has(ctx, r.Records)
}
