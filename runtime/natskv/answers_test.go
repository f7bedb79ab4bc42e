package natskv_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// editedInfo answers a STREAM.INFO with the bucket's info after edit.
func editedInfo(t *testing.T, r *rig, edit func(*jetstream.StreamInfo)) answer {
	t.Helper()
	s, err := r.js.Stream(testkit.Context(t), "KV_b")
	if err != nil {
		t.Fatal(err)
	}
	edit(s.CachedInfo())
	data, err := json.Marshal(s.CachedInfo())
	if err != nil {
		t.Fatal(err)
	}
	return answer{subject: "STREAM.INFO", reply: string(data)}
}

// The leader is ahead of the consumer's replica, which has nothing pending. The frontier stays, and the watch ends.
func TestFrontierWaitsForTheConsumer(t *testing.T) {
	for name, scope := range map[string]kv.Scope{"All": kv.AllKeys(), "Prefix": prefixes(t, "k.")} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				r := newEvictingRig(t)
				p := newProxy(t, r)
				w := proxied(t, r, p, scope, natskv.WatchConfig{ProbeEvery: 10 * time.Millisecond})
				p.then(editedInfo(t, r, func(i *jetstream.StreamInfo) { i.State.LastSeq, i.Config.Replicas, i.Cluster = 2, 3, nil }))
				d, err := w.Next(testkit.Context(t), kv.Delivery{}, 100, 1<<20)
				if !errors.Is(err, kv.ErrWatchLost) || !strings.Contains(err.Error(), "has not reached revision 2") {
					t.Fatalf("frontier %d, %v", d.Frontier, err)
				}
			})
		})
	}
}

func TestALostPullIsSentAgain(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newEvictingRig(t)
		p := newProxy(t, r, answer{subject: "CONSUMER.MSG.NEXT"})
		w := proxied(t, r, p, kv.AllKeys(), natskv.WatchConfig{ProbeEvery: 50 * time.Millisecond})
		p.delay("STREAM.INFO", func() { r.put(t, "k.2", "v") })
		if got := w.until(t, 2); len(got) != 1 || got[0].Key != "k.2" {
			t.Errorf("a frontier of 2 with %s", got.text())
		}
	})
}

func TestOpenSurvivesBadAnswers(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newEvictingRig(t)
		old := func(leader string, silence time.Duration) answer {
			return editedInfo(t, r, func(i *jetstream.StreamInfo) {
				i.State.LastSeq, i.Config.Replicas = 0, 3
				i.Cluster = &jetstream.ClusterInfo{Leader: leader, Replicas: []*jetstream.PeerInfo{{Active: silence}, {Active: silence}}}
			})
		}
		for name, c := range map[string]struct {
			answers []answer
			creates int // at least
		}{
			"info lost":           {[]answer{{subject: "STREAM.INFO"}}, 1},
			"creation lost":       {[]answer{{subject: "CONSUMER.CREATE", forward: true}}, 2},
			"cluster unavailable": {[]answer{{subject: "STREAM.INFO", reply: `{"error":{"code":503,"err_code":10008}}`}}, 1},
			"no leader":           {[]answer{old("", 1), old("", 1)}, 1},
			"leader cut off":      {[]answer{old("a", 5*time.Second), old("a", 5*time.Second)}, 1},
			"leader was paused":   {[]answer{old("a", 1), old("a", 1)}, 3},
			"another log":         {[]answer{anotherLog(t, r)}, 1},
		} {
			t.Log(name)
			p := newProxy(t, r)
			b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
			if err != nil {
				t.Fatal(err)
			}
			info, err := b.Info(testkit.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			p.then(c.answers...)
			w, err := b.Open(testkit.Context(t), kv.OpenRequest{After: kv.CursorAt(1), Known: kv.LogIdentity{CreatedUnixNano: info.Created.UnixNano()}})
			if err != nil {
				t.Fatal(err)
			}
			if err := w.Close(testkit.Context(t)); err != nil || w.Info().Last != 1 || p.count("CONSUMER.CREATE") < c.creates {
				t.Errorf("head %d after %d creations, %v", w.Info().Last, p.count("CONSUMER.CREATE"), err)
			}
			r.wantConsumers(t, 0)
			p.close(t)
		}
	})
}

// A re-list has every key's last value, however small the requests that the client or the server allows.
func TestServersRelistInSmallRequests(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		nc, err := natstest.NewProcess(t, v, "").Connect()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		for _, history := range []int{1, 5} {
			b, err := natskv.Open(testkit.Context(t), js, fmt.Sprint("h", history), natskv.BucketConfig{History: history, Watch: natskv.WatchConfig{MaxBytes: 2500}})
			if err != nil {
				t.Fatal(err)
			}
			fillTwice(t, b, 100, 1000)
			wantScan(t, b, 100, 1000)
		}
	})
}

func TestWatchKeepsToTheServersLimits(t *testing.T) {
	for _, history := range []int{1, 5} {
		r := newRig(t, natskv.BucketConfig{History: history}, natstest.Options{Tune: func(o *server.Options) { o.JetStreamLimits.MaxRequestBatch = 7 }})
		s, err := r.js.Stream(testkit.Context(t), "KV_b")
		if err != nil {
			t.Fatal(err)
		}
		cfg := s.CachedInfo().Config
		cfg.ConsumerLimits.InactiveThreshold = time.Minute
		if _, err := r.js.UpdateStream(testkit.Context(t), cfg); err != nil {
			t.Fatal(err)
		}
		fillTwice(t, r.bucket, 50, 10)
		wantScan(t, r.bucket, 50, 10)
	}
}

func TestManyReadersKeepTheirConnection(t *testing.T) {
	testkit.Long(t)
	for _, history := range []int{1, 5} {
		r := newRig(t, natskv.BucketConfig{History: history})
		fillTwice(t, r.bucket, 100, 200<<10)
		var readers sync.WaitGroup
		for range 16 {
			readers.Go(func() { wantScan(t, r.bucket, 100, 200<<10) })
		}
		readers.Wait()
		if n := r.nc.Stats().Reconnects; n != 0 {
			t.Errorf("history %d: the connection was lost %d times", history, n)
		}
	}
}

// fillTwice writes each key under "k." with one byte and then with size bytes, and ends with another key.
func fillTwice(t *testing.T, b *natskv.Bucket, keys, size int) {
	t.Helper()
	r := rig{bucket: b}
	for i := range keys {
		r.put(t, fmt.Sprint("k.", i), "x")
		r.put(t, fmt.Sprint("k.", i), strings.Repeat("v", size))
	}
	r.put(t, "other", "v")
}

func wantScan(t *testing.T, b *natskv.Bucket, keys, size int) {
	t.Helper()
	n := 0
	for e, err := range b.Scan(testkit.Context(t), prefixes(t, "k.")) {
		if err != nil || e.Key != fmt.Sprint("k.", n) || len(e.Value) != size {
			t.Errorf("bucket %s: entry %d is %q with %d bytes, %v", b.Name(), n, e.Key, len(e.Value), err)
			return
		}
		n++
	}
	if n != keys {
		t.Errorf("bucket %s: %d entries, want %d", b.Name(), n, keys)
	}
}
