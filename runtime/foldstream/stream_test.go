package foldstream_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/novatest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const addr = "nova://test/events"

// world is a server with one stream.
type world struct {
	*testing.T
	ctx  context.Context
	url  string
	c    *client.Client
	hits *tf.HitsStream
	o    runtime.ProjectionOptions
}

func newWorld(t *testing.T) *world {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	url := novatest.New(t)
	t.Cleanup(cancel)
	w := &world{T: t, ctx: ctx, url: url, c: testkit.Value(client.New(url))}
	w.hits, w.o.Logger = tf.NewHitsStream(w.c, addr), testkit.Logger(t, "the projection")
	testkit.Check(w.c.CreateStream(ctx, addr, client.StreamConfig{}))
	return w
}

func open(dir string) store.Store {
	return testkit.Value(pebblestore.Open(dir, pebblestore.Options{BallastBytes: -1, MinFreeBytes: -1}))
}

// project counts each hit by step.
func (w *world) project(s *tf.HitsStream, dir string, step uint64) *tf.HitsProjection {
	w.o.Version = fmt.Sprint(step)
	p := testkit.Value(tf.ProjectHits(w.ctx, s, open(dir), func(tx *tf.HitsTx, r tf.HitsRecord) error {
		page, _, err := tx.Page.Get(tf.PageKey{ID: r.Value.Page})
		return errors.Join(err, tx.Page.Put(&pb.Page{Id: r.Value.Page, Hits: page.GetHits() + step}))
	}, w.o))
	w.Cleanup(func() { testkit.Check(p.Close()) })
	return p
}

func (w *world) want(p *tf.HitsProjection, hits uint64) {
	w.Helper()
	testkit.Check(p.WaitHydrated(w.ctx))
	testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(testkit.Value(w.c.Tail(w.ctx, addr)).SeqNum)))
	if page, _, err := p.Page.Get(w.ctx, tf.PageKey{}); page.GetHits() != hits {
		w.Errorf("page 0 is %v, %v; want %d hits", page, err, hits)
	}
}

func oneHit(tf.HitsView) ([]*pb.Hit, error) { return []*pb.Hit{{}}, nil }

func TestRebuildTrimAndImport(t *testing.T) {
	t.Parallel()
	w, dir, exports := newWorld(t), t.TempDir(), t.TempDir()
	for range 6 {
		var batch []*pb.Hit
		for page := range uint32(1000) {
			batch = append(batch, &pb.Hit{Page: page})
		}
		testkit.Value(w.hits.Append(w.ctx, batch...))
	}
	w.o.Batch.BulkMax = 2500
	p := w.project(w.hits, dir, 1)
	w.want(p, 6)
	testkit.Check(p.Close())
	p = w.project(w.hits, dir, 10)
	w.want(p, 60)
	m := testkit.Value(p.Export(w.ctx, filepath.Join(exports, "a")))
	testkit.Value(p.Decide(w.ctx, oneHit))
	testkit.Value(w.c.Trim(w.ctx, addr, m.Cursor.Revision()))
	if err := w.project(w.hits, t.TempDir(), 10).WaitHydrated(w.ctx); !errors.Is(err, runtime.ErrCursorExpired) || !strings.Contains(runtime.Hint(err), "Repair.Source") {
		t.Errorf("a new node without an artifact: %v", err)
	}
	accept, imported := artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}, Bucket: addr}, filepath.Join(t.TempDir(), "store")
	testkit.Value(artifact.Import(w.ctx, filepath.Join(exports, "a"), imported, accept))
	w.want(w.project(w.hits, imported, 10), 70)
	w.o.Repair.Source = &artifact.LocalSource{Dir: exports, Scratch: t.TempDir(), Artifact: accept}
	w.want(w.project(w.hits, t.TempDir(), 10), 70)
}

func TestAFieldWithAnotherWireTypeIsReported(t *testing.T) {
	t.Parallel()
	w, log := newWorld(t), testkit.NewLog(t, "the projection")
	pageAsVarint := []byte("\x08\x07")
	testkit.Value(w.c.Append(w.ctx, addr, client.Bodies(pageAsVarint, pageAsVarint)...))
	testkit.Value(w.hits.Append(w.ctx, &pb.Hit{Page: 7}))
	const want = "Hit.page has changed its type"
	for r, err := range w.hits.Read(w.ctx, client.ReadOptions{}) {
		if r.SeqNum == 2 {
			testkit.Must(t, err)
			break
		}
		if !errors.As(err, new(*runtime.Rejection)) || !strings.Contains(err.Error(), want) || r.Value != nil {
			t.Fatalf("record %d: %v, %v", r.SeqNum, r.Value, err)
		}
	}
	w.o.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	p := w.project(w.hits, t.TempDir(), 1)
	if _, err := p.Decide(w.ctx, oneHit); !errors.Is(err, runtime.ErrUnknownEvent) || strings.Count(log.String(), want) != 1 {
		t.Errorf("Decide: %v; want an unknown event and one warning", err)
	}
}

func TestRecreatedStreamStopsARunningProjection(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.project(w.hits, t.TempDir(), 1)
	testkit.Value(p.Decide(w.ctx, oneHit))
	testkit.Check(w.c.DeleteStream(w.ctx, addr))
	testkit.Check(w.c.CreateStream(w.ctx, addr, client.StreamConfig{}))
	var end runtime.Seq
	for range 5 {
		end = testkit.Value(w.hits.Append(w.ctx, &pb.Hit{}))
	}
	if err := p.WaitApplied(w.ctx, end); !errors.Is(err, runtime.ErrLogReplaced) || p.Cursor().Revision() != 1 {
		t.Errorf("at %v: %v", p.Cursor(), err)
	}
}

// lossy is an HTTP client that loses every other reply to an append, of a session or, without sessions, of a call.
type lossy struct {
	sessions bool
	appends  atomic.Int64
	h2       http.Transport
}

func (l *lossy) Do(r *http.Request) (*http.Response, error) {
	session := strings.HasSuffix(r.URL.Path, "/AppendSession")
	if session && !l.sessions {
		return nil, errors.Join(errors.New("no sessions"), r.Body.Close())
	}
	resp, err := l.h2.RoundTrip(r)
	if err == nil && session {
		resp.Body = &lossyBody{ReadCloser: resp.Body, link: l}
	}
	if err == nil && strings.HasSuffix(r.URL.Path, "/Append") && l.appends.Add(1)%2 == 0 {
		return nil, errors.Join(io.ErrUnexpectedEOF, resp.Body.Close())
	}
	return resp, err
}

type lossyBody struct {
	io.ReadCloser
	link     *lossy
	messages int
}

func (b *lossyBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if len(p) == 5 { // the head of a message; the first opens the session
		if b.messages++; b.messages > 1 && b.link.appends.Add(1)%2 == 0 {
			return 0, io.ErrUnexpectedEOF
		}
	}
	return n, err
}

func TestRacingDecisionsKeepALimit(t *testing.T) {
	t.Parallel()
	const limit = 60
	w, full := newWorld(t), errors.New("full")
	var made atomic.Uint64
	start := make(chan struct{})
	var wg sync.WaitGroup
	for _, link := range []*lossy{{}, {sessions: true}, {sessions: true}} {
		link.h2.Protocols = new(http.Protocols)
		link.h2.Protocols.SetUnencryptedHTTP2(true)
		c := testkit.Value(client.New(w.url, client.WithHTTPClient(link)))
		p := w.project(tf.NewHitsStream(c, addr), t.TempDir(), 1)
		hit := func() bool {
			_, err := p.Decide(w.ctx, func(v tf.HitsView) ([]*pb.Hit, error) {
				if page, _, _ := v.Page.Get(w.ctx, tf.PageKey{}); page.GetHits() >= limit {
					return nil, full
				}
				return oneHit(v)
			})
			if err == nil {
				made.Add(1)
			} else if err != full {
				t.Error(err)
			}
			return err == nil
		}
		for link.appends.Load() < 2 {
			if !hit() {
				t.Fatal("no reply was lost")
			}
		}
		wg.Go(func() {
			for <-start; hit(); {
			}
		})
	}
	close(start)
	wg.Wait()
	if tail := testkit.Value(w.c.Tail(w.ctx, addr)).SeqNum; tail != limit || made.Load() != limit {
		t.Errorf("%d records and %d successful calls, want %d", tail, made.Load(), limit)
	}
}

func TestFences(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := w.project(w.hits.Presenting("a"), t.TempDir(), 1)
	for i, token := range []string{"b", "a", "b", "a"} {
		tail := testkit.Value(w.hits.Fence(w.ctx, token))
		end, err := p.Decide(w.ctx, oneHit)
		if token == "a" && (err != nil || end != tail+1) || token == "b" && (!errors.Is(err, client.ErrFencedOut) || errors.Is(err, runtime.ErrOutcomeUnknown)) {
			t.Errorf("fence %d: Decide = %d, %v", i, end, err)
		}
	}
	if _, err := w.hits.Presenting("a").AppendMatch(w.ctx, 1, &pb.Hit{}); !errors.As(err, new(*client.SequenceError)) {
		t.Errorf("AppendMatch behind the tail: %v", err)
	}
	w.want(p, 2)
}

func TestJSONHeadersKeysAndHalt(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	s, k := tf.NewStrictStream(w.c, addr), tf.NoteKey{Author: "a.b"}
	var kept *tf.StrictTx
	p := testkit.Value(tf.ProjectStrict(w.ctx, s, open(t.TempDir()), func(tx *tf.StrictTx, r tf.StrictRecord) error {
		for want, err := range map[string]error{
			"PutAt":              tx.Note.Put(&pb.Note{}),
			"nil message":        tx.Note.PutAt(k, nil),
			"KEY_VALUE_MISMATCH": tx.Note.PutAt(k, &pb.Note{Author: "other"}),
			"VALUE_TOO_LARGE":    tx.Note.PutAt(k, &pb.Note{Author: k.Author, Text: strings.Repeat("x", 15)}),
			"KEY_TOO_LONG":       tx.Note.Delete(tf.NoteKey{Author: strings.Repeat("x", 4000)}),
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
		author, _ := r.Header("author")
		kept = tx
		return tx.Note.PutAt(tf.NoteKey{Author: author, Number: r.SeqNum}, &pb.Note{Author: author, Text: r.Value.Text})
	}, w.o))
	defer func() { testkit.Check(p.Close()) }()
	at := testkit.Value(w.c.Append(w.ctx, addr, client.Record{Body: []byte(`{"text": "hi", "newer": 1}`), Headers: []client.Header{{Name: "x"}, {Name: "author", Value: []byte("a.b")}}}))
	testkit.Check(p.WaitApplied(w.ctx, runtime.Seq(1)))
	if row, _, err := p.Note.GetRow(w.ctx, k); row.Value.GetText() != "hi" || row.Value.Author != "a.b" || row.Time.UnixMilli() != at.Start.Timestamp {
		t.Errorf("row %v, %v", row, err)
	}
	if kept.Note.Delete(k) == nil {
		t.Error("a write after apply succeeded")
	}
	testkit.Value(w.c.Append(w.ctx, addr, client.Record{Body: []byte("not JSON")}))
	err := p.WaitApplied(w.ctx, testkit.Value(s.Append(w.ctx, &pb.Line{Text: "last"})))
	if e, ok := errors.AsType[*runtime.ApplyError](err); !ok || e.SeqNum != 1 || !errors.As(err, new(*runtime.Rejection)) {
		t.Errorf("after a record that is not JSON: %v", err)
	}
	got := ""
	for r, err := range s.Read(w.ctx, client.ReadOptions{}) {
		got += fmt.Sprintf("%d %q %v, ", r.SeqNum, r.Value.GetText(), err != nil)
	}
	if got != `0 "hi" false, 1 "" true, 2 "last" false, ` {
		t.Errorf("read %s", got)
	}
}

func TestStartRefuses(t *testing.T) {
	t.Parallel()
	w, dir := newWorld(t), t.TempDir()
	testkit.Check(w.project(w.hits, dir, 1).Close())
	s := open(dir)
	defer func() { testkit.Check(s.Close()) }()
	start := func(stream *tf.HitsStream, s store.Store, o runtime.ProjectionOptions) error {
		_, err := tf.ProjectHits(w.ctx, stream, s, func(*tf.HitsTx, tf.HitsRecord) error { return nil }, o)
		return err
	}
	for want, err := range map[string]error{
		"nova://":    start(tf.NewHitsStream(w.c, "no address"), s, w.o),
		"no client":  start(tf.NewHitsStream(nil, addr), s, w.o),
		"no store":   start(w.hits, nil, w.o),
		"belongs to": start(tf.NewHitsStream(w.c, "nova://test/other"), s, w.o),
		"CacheBytes": start(w.hits, s, runtime.ProjectionOptions{CacheBytes: -1}),
		"Tables[0]":  start(w.hits, s, runtime.ProjectionOptions{Tables: []runtime.TableConfig{runtime.ForTable(tf.NoteDesc)}}),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestDecideAppendsNothingThatWouldHalt(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	p := testkit.Value(tf.ProjectStrict(w.ctx, tf.NewStrictStream(w.c, addr), open(t.TempDir()), func(_ *tf.StrictTx, r tf.StrictRecord) error {
		if r.Value.Text == "bad" {
			return runtime.RejectRecord(io.EOF)
		}
		return nil
	}, w.o))
	defer func() { testkit.Check(p.Close()) }()
	decide := func(text string) (runtime.Seq, error) {
		return p.Decide(w.ctx, func(tf.StrictView) ([]*pb.Line, error) { return []*pb.Line{{Text: text}}, nil })
	}
	if _, err := decide("bad"); !errors.As(err, new(*runtime.Rejection)) || errors.As(err, new(*runtime.AppendedError)) {
		t.Errorf("a record that is rejected: %v", err)
	}
	if end, err := decide("good"); end != 1 || err != nil {
		t.Errorf("the next: %d, %v", end, err)
	}
}
