package foldstream_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// reading is a following read.
type reading struct {
	next  atomic.Uint64
	ended chan error
}

func (w *world) follow(c *client.Client) *reading {
	r := &reading{ended: make(chan error, 1)}
	go func() {
		for record, err := range c.Read(w.ctx, addr, client.ReadOptions{Follow: true}) {
			if err != nil {
				r.ended <- err
				return
			}
			r.next.Store(record.SeqNum + 1)
		}
	}()
	return r
}

// get reads records over HTTP, as events if lastID is not nil.
func (w *world) get(query string, lastID *string) *http.Response {
	q := testkit.Value(http.NewRequestWithContext(w.ctx, "GET", w.url+"/v1/test/events/records?"+query, nil))
	q.Close = true
	if lastID != nil {
		q.Header.Set("Accept", "text/event-stream")
		q.Header.Set("Last-Event-ID", *lastID)
	}
	r := testkit.Value(http.DefaultClient.Do(q))
	w.Cleanup(func() { _ = r.Body.Close() })
	return r
}

// events reads up to a line with the text, and returns the last id and the number of records before it.
func (w *world) events(lines *bufio.Scanner, text string) (id string, records int) {
	w.Helper()
	for lines.Scan() && !strings.Contains(lines.Text(), text) {
		if rest, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
			id = rest
		}
		records += strings.Count(lines.Text(), `"seq_num"`)
	}
	if !strings.Contains(lines.Text(), text) {
		w.Fatalf("the events ended without %s: %v", text, lines.Err())
	}
	return id, records
}

// TestReadersNoticeLostRecords rewinds NATS from 8 records to 5 under a running nova node, which notices only after another node
// has given the stream a new tail.
func TestReadersNoticeLostRecords(t *testing.T) {
	t.Parallel()
	for _, tail := range []uint64{5, 8, 11} {
		t.Run(fmt.Sprint(tail), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := natstest.New(t, natstest.Options{StoreDir: dir})
			writer := worldOn(t, s, client.StreamConfig{})
			writer.fill(5)
			rewind := checkpoint(t, s, dir)
			writer.fill(8)

			toNATS, w := natstest.NewRelay(t, s.Addr()), *writer
			w.url = "http://" + serve(t, toNATS.Addr())
			c, toNova := testkit.Value(client.New(w.url)), natstest.NewRelay(t, strings.TrimPrefix(writer.url, "http://"))
			open, reconnecting := w.follow(c), w.follow(testkit.Value(client.New("http://"+toNova.Addr())))
			stops := w.project(tf.NewHitsStream(c, addr), t.TempDir(), 1)
			w.o.Repair.AdoptNewLog = true
			adopts := w.project(tf.NewHitsStream(c, addr), t.TempDir(), 1)
			plain := bufio.NewScanner(w.get("", new("")).Body)
			w.events(plain, `"seq_num":7`)
			checkedID, _ := w.events(bufio.NewScanner(w.get("checked", new("")).Body), "event: heartbeat")
			var poll struct{ Next struct{ Timestamp int64 } }
			testkit.Check(json.NewDecoder(w.get("", nil).Body).Decode(&poll))
			w.want(stops, 8)
			w.want(adopts, 8)
			testkit.Eventually(w, "all is read", func() bool { return open.next.Load() == 8 && reconnecting.next.Load() == 8 })

			healNATS, healNova := toNATS.Stall(), toNova.Stall()
			toNova.Set(natstest.Carrying) // breaks the connections
			rewind()
			writer.fill(tail)
			healNATS()
			healNova()
			for name, r := range map[string]*reading{"open": open, "reconnecting": reconnecting} {
				if err := testkit.Receive(t, "the read ends", r.ended); !errors.Is(err, client.ErrHistoryChanged) || r.next.Load() != 8 {
					t.Errorf("the %s read ended at %d: %v", name, r.next.Load(), err)
				}
			}
			plainID, records := w.events(plain, `"code":"history_changed"`)
			for i, r := range []*http.Response{
				w.get("", &plainID), w.get("checked", &checkedID), w.get(fmt.Sprint("seq_num=8&previous_timestamp=", poll.Next.Timestamp), nil),
			} {
				if r.StatusCode != http.StatusConflict || records > 0 {
					t.Errorf("request %d: status %d, after %d further events", i, r.StatusCode, records)
				}
			}
			testkit.Eventually(w, "it stops", func() bool { return stops.Err() != nil })
			if !errors.Is(stops.Err(), runtime.ErrLogRewound) || stops.Cursor().Revision() != 8 {
				t.Errorf("at %v: %v", stops.Cursor(), stops.Err())
			}
			testkit.Eventually(w, "it adopts", func() bool { s := adopts.Status(); return s.Repair != nil && s.Ready() == nil })
			testkit.Value(adopts.Decide(w.ctx, oneHit))
			w.want(adopts, tail+1)
		})
	}
}

// A read continues if the log loses only a frame without records, or if the frames that it has read are trimmed.
func TestReadersContinueWhenNoRecordIsLost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := natstest.New(t, natstest.Options{StoreDir: dir})
	w := worldOn(t, s, client.StreamConfig{})
	w.fill(5)
	rewind := checkpoint(t, s, dir)
	toNATS := natstest.NewRelay(t, s.Addr())
	r := w.follow(testkit.Value(client.New("http://" + serve(t, toNATS.Addr()))))
	for _, token := range []string{"a", "b", ""} {
		testkit.Eventually(w, "it is fenced", func() bool { _, err := w.c.Fence(w.ctx, addr, token); return err == nil })
	}
	testkit.Eventually(w, "all is read", func() bool { return r.next.Load() == 5 })
	for _, tail := range []uint64{7, 9} {
		heal := toNATS.Stall()
		toNATS.Set(natstest.Carrying) // breaks the connections
		if tail == 7 {
			rewind()
		}
		w.fill(tail)
		testkit.Value(w.c.Trim(w.ctx, addr, tail-2))
		heal()
		testkit.Eventually(w, "the read continues", func() bool { return r.next.Load() == tail || len(r.ended) > 0 })
		if len(r.ended) > 0 {
			t.Fatalf("before record %d: %v", tail, <-r.ended)
		}
	}
}

func TestCheckedEventsDoNotSkipTrimmedRecords(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.fill(1)
	id, _ := w.events(bufio.NewScanner(w.get("checked&clamp", new("")).Body), "event: heartbeat")
	w.fill(4)
	testkit.Value(w.c.Trim(w.ctx, addr, 3))
	if r := w.get("checked&clamp", &id); r.StatusCode != http.StatusRequestedRangeNotSatisfiable {
		t.Errorf("the reconnect after %s got status %d", id, r.StatusCode)
	}
}

// restore backs the stream up, deletes it and restores it, as the nats command does.
func (w *world) restore(nc *nats.Conn) {
	const name = "NOVA=test=events"
	ask := func(subject string, body []byte) (fields map[string]json.RawMessage) {
		answer := testkit.Value(nc.RequestWithContext(w.ctx, subject, body)).Data
		_ = json.Unmarshal(answer, &fields)
		if fields["error"] != nil { // a chunk's answer is empty
			w.Fatalf("%s: %s", subject, answer)
		}
		return fields
	}
	chunks := testkit.Value(nc.SubscribeSync(nc.NewInbox()))
	backup := ask("$JS.API.STREAM.SNAPSHOT."+name, fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, chunks.Subject))
	var data [][]byte
	for len(data) == 0 || len(data[len(data)-1]) > 0 {
		m := testkit.Value(chunks.NextMsgWithContext(w.ctx))
		data = append(data, m.Data)
		if m.Reply != "" {
			testkit.Check(m.Respond(nil))
		}
	}
	ask("$JS.API.STREAM.DELETE."+name, nil)
	var to string
	testkit.Check(json.Unmarshal(ask("$JS.API.STREAM.RESTORE."+name, fmt.Appendf(nil, `{"config":%s,"state":%s}`, backup["config"], backup["state"]))["deliver_subject"], &to))
	for _, chunk := range data {
		ask(to, chunk)
	}
}

func TestRestoredStreamContinues(t *testing.T) {
	t.Parallel()
	for _, first := range []uint64{0, 10} { // whole, and trimmed right up to the artifact
		s, dir, exports := natstest.New(t), t.TempDir(), t.TempDir()
		w := worldOn(t, s, client.StreamConfig{})
		w.fill(10)
		running, stopped := w.project(w.hits, t.TempDir(), 1), w.project(w.hits, dir, 1)
		w.want(stopped, 10)
		before := testkit.Value(stopped.Export(w.ctx, filepath.Join(exports, "a")))
		testkit.Check(stopped.Close())
		w.fill(12)
		w.want(running, 12)
		testkit.Value(w.c.Trim(w.ctx, addr, first))
		nc := testkit.Value(s.Connect())
		defer nc.Close()
		w.restore(nc)
		w.fill(13)
		if testkit.Value(w.hits.Info(w.ctx)).Created.UnixNano() == before.Log.CreatedUnixNano {
			t.Fatal("the restore kept the creation time")
		}
		w.want(running, 13)
		w.want(w.project(w.hits, dir, 1), 13)
		w.o.Repair.Source = &artifact.LocalSource{Dir: exports, Scratch: t.TempDir(), Artifact: artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}}}
		w.want(w.project(w.hits, t.TempDir(), 1), 13)
	}
}

// TestCutOffProjectionIsUnready stalls each part of the way from the log without closing it.
func TestCutOffProjectionIsUnready(t *testing.T) {
	t.Parallel()
	type way = func(t *testing.T) (w *world, c *client.Client, stall func() (heal func()))
	toNova := func(o ...client.Option) way {
		return func(t *testing.T) (*world, *client.Client, func() func()) {
			w := worldOn(t, natstest.New(t), client.StreamConfig{})
			l := natstest.NewRelay(t, strings.TrimPrefix(w.url, "http://"))
			return w, testkit.Value(client.New("http://"+l.Addr(), o...)), l.Stall
		}
	}
	var all sync.WaitGroup // not t.Parallel: they only wait
	for name, way := range map[string]way{
		"HTTP/2":   toNova(),
		"HTTP/1.1": toNova(client.WithHTTPClient(&http.Client{Transport: new(http.Transport)})),
		"nova from NATS": func(t *testing.T) (*world, *client.Client, func() func()) {
			s := natstest.New(t)
			l := natstest.NewRelay(t, s.Addr())
			return worldOn(t, s, client.StreamConfig{}), testkit.Value(client.New("http://" + serve(t, l.Addr()))), l.Stall
		},
		"NATS from its cluster": func(t *testing.T) (*world, *client.Client, func() func()) {
			cluster := natstest.NewCluster(t, 3)
			w := worldOn(t, cluster.Servers[0], client.StreamConfig{Replicas: 3})
			return w, w.c, func() func() { return cluster.Isolate(t, 0) }
		},
	} {
		all.Go(func() {
			t.Run(name, func(t *testing.T) {
				w, c, stall := way(t)
				w.fill(1)
				p := w.project(tf.NewHitsStream(c, addr), t.TempDir(), 1)
				w.want(p, 1)
				heal, began := sync.OnceFunc(stall()), time.Now()
				defer heal()
				testkit.Eventually(w, "it is unready", func() bool { return p.Status().Ready() != nil })
				t.Logf("after %v: %v", time.Since(began), p.Status().Ready())
				heal()
				w.fill(2)
				w.want(p, 2)
				testkit.Eventually(w, "it is ready", func() bool { return p.Status().Ready() == nil })
			})
		})
	}
	all.Wait()
}

func TestIdleLogSendsHeartbeats(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	w := worldOn(t, natstest.NewCluster(t, 3).Servers[0], client.StreamConfig{Replicas: 3})
	lines := bufio.NewScanner(w.get("checked", new("")).Body)
	for range 3 { // the first is the tail
		w.events(lines, "event: heartbeat")
	}
}
