package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/server"
)

// BenchmarkSync does the same work on a server that syncs each write and on one that syncs every two minutes. They take
// turns, once in each iteration. It reports the medians of their microseconds for one row or record, and of the ratio.
func BenchmarkSync(b *testing.B) {
	for _, c := range []struct {
		name string
		work func(*syncSide) time.Duration
	}{
		{"put", func(s *syncSide) time.Duration { return s.calls(1, 200, s.put) }},
		{"put-32-callers", func(s *syncSide) time.Duration { return s.calls(32, 25, s.put) }},
		{"append", func(s *syncSide) time.Duration { return s.calls(1, 200, s.append) }},
		{"append-32-callers", func(s *syncSide) time.Duration { return s.calls(32, 25, s.append) }},
		{"mirror", func(s *syncSide) time.Duration { return s.fillMirror(3000) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			sides := []*syncSide{newSyncSide(b, true), newSyncSide(b, false)}
			var synced, lazy, ratios []float64
			for b.Loop() {
				with, without := c.work(sides[0]).Seconds()*1e6, c.work(sides[1]).Seconds()*1e6
				synced, lazy, ratios = append(synced, with), append(lazy, without), append(ratios, with/without)
			}
			b.ReportMetric(0, "ns/op")
			for unit, all := range map[string][]float64{"µs-synced": synced, "µs-lazy": lazy, "ratio": ratios} {
				slices.Sort(all)
				b.ReportMetric(all[len(all)/2], unit)
			}
		})
	}
}

// syncSide is an embedded server with a bucket and a stream.
type syncSide struct {
	b      *testing.B
	ctx    context.Context
	js     jetstream.JetStream
	bucket jetstream.KeyValue
	nova   *client.Client
	value  []byte
}

func newSyncSide(b *testing.B, always bool) *syncSide {
	s, log := &syncSide{b: b, ctx: b.Context(), value: make([]byte, 128)}, slog.New(slog.DiscardHandler)
	e, err := startEmbedded(b.TempDir(), "127.0.0.1:0", always, upkeepInterval, log)
	testkit.Must(b, err)
	b.Cleanup(func() { testkit.Must(b, e.close()) })
	nc, err := nats.Connect(e.url)
	testkit.Must(b, err)
	b.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc)
	testkit.Must(b, err)
	s.bucket, err = s.js.CreateKeyValue(s.ctx, jetstream.KeyValueConfig{Bucket: "rows"})
	testkit.Must(b, err)

	inProcess := server.Config{Connect: []nats.Option{nats.InProcessServer(e)}}
	streams, err := server.Open(s.ctx, inProcess, server.Options{Logger: log})
	testkit.Must(b, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Must(b, err)
	var serving errgroup.Group
	serving.Go(func() error { return streams.Serve(l) })
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
		defer cancel()
		testkit.Must(b, streams.Shutdown(ctx))
		if err := serving.Wait(); !errors.Is(err, http.ErrServerClosed) {
			b.Error(err)
		}
	})
	s.nova, err = client.New("http://" + l.Addr().String())
	testkit.Must(b, err)
	testkit.Must(b, s.nova.CreateStream(s.ctx, addr, client.StreamConfig{}))
	return s
}

func (s *syncSide) put(i int) error {
	_, err := s.bucket.Put(s.ctx, strconv.Itoa(i), s.value)
	return err
}

func (s *syncSide) append(int) error {
	_, err := s.nova.Append(s.ctx, addr, client.Bodies(s.value)...)
	return err
}

// calls returns the time of all calls, divided by their number.
func (s *syncSide) calls(callers, each int, call func(int) error) time.Duration {
	var g errgroup.Group
	began := time.Now()
	for caller := range callers {
		g.Go(func() (err error) {
			for i := 0; i < each && err == nil; i++ {
				err = call(caller*each + i)
			}
			return err
		})
	}
	testkit.Must(s.b, g.Wait())
	return time.Since(began) / time.Duration(callers*each)
}

// fillMirror returns the time until a new mirror of the bucket has all rows, divided by their number.
func (s *syncSide) fillMirror(rows int) time.Duration {
	if _, err := s.bucket.Get(s.ctx, "0"); err != nil {
		s.calls(10, rows/10, s.put)
	}
	began := time.Now()
	mirror, err := s.js.CreateStream(s.ctx, jetstream.StreamConfig{
		Name: "mirror", MaxMsgsPerSubject: 1, Mirror: &jetstream.StreamSource{Name: "KV_rows"},
	})
	testkit.Must(s.b, err)
	testkit.Eventually(s.b, "the mirror has all rows", func() bool {
		info, err := mirror.Info(s.ctx)
		return err == nil && info.State.Msgs == uint64(rows)
	})
	took := time.Since(began)
	testkit.Must(s.b, s.js.DeleteStream(s.ctx, "mirror"))
	return took / time.Duration(rows)
}
