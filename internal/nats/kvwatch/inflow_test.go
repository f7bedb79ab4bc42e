package kvwatch

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/internal/nats/pullbudget"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// idleWatch takes in messages without a server: its puller is closed, so it never asks for more.
func idleWatch(scope kv.Scope) *watch {
	api := jsclient.API{Conn: new(nats.Conn), Reach: new(jsclient.Reach), Leftovers: new(jsclient.Leftovers)}
	stream := kvstream.New(kvstream.Config{API: api, Name: "KV_b", Bucket: "b", LargeKeys: new(bucket.LargeKeys)})
	stream.Prefix, stream.Timeout = "$KV.b.", time.Minute
	src := New(nil, stream, Config{Batch: 10_000, MaxBytes: 8 << 20, Heartbeat: 5 * time.Second, ProbeEvery: time.Hour})
	w := &watch{
		src: src, stream: stream, req: kv.OpenRequest{Scope: scope}, inbox: "_INBOX.x",
		wake: make(chan struct{}, 1), relist: true, listing: true,
	}
	_, w.exact = scope.Filters()
	w.puller = pullbudget.New(new(nats.Conn), pullbudget.Config{})
	w.puller.Close()
	w.plan.received = unprobed
	return w
}

func delivery(rev, seq, pending int) *nats.Msg {
	return &nats.Msg{
		Subject: fmt.Sprintf("$KV.b.key.%d", rev),
		Reply:   fmt.Sprintf("$JS.ACK.KV_b.c.1.%d.%d.1700000000000000000.%d", rev, seq, pending),
		Data:    []byte("value"),
	}
}

func status(code, text string, more ...string) *nats.Msg {
	m := &nats.Msg{Subject: "_INBOX.x.0", Header: nats.Header{"Status": {code}, "Description": {text}}}
	for i := 0; i < len(more); i += 2 {
		m.Header[more[i]] = []string{more[i+1]}
	}
	return m
}

func next(t *testing.T, w *watch) (kv.Delivery, error) {
	t.Helper()
	return w.Next(testkit.Context(t), kv.Delivery{}, 100, 1<<20)
}

func TestUnparsableReplyIsNoPosition(t *testing.T) {
	w := idleWatch(kv.AllKeys())
	w.onMessage(delivery(5, 1, 2))
	bad := delivery(6, 2, 1)
	bad.Reply = "$JS.ACK.garbage"
	w.onMessage(bad)
	d, err := next(t, w)
	if err != nil || len(d.Updates) != 2 || d.Frontier != 5 {
		t.Fatalf("%+v, %v", d, err)
	}
	if u := d.Updates[1]; !u.Version.IsUnknown() || u.Key != "key.6" || string(u.Value) != "value" || u.Op != kv.OpPut {
		t.Fatalf("%+v", u)
	}
	w.onMessage(delivery(7, 3, 0)) // it counted as a delivery
	if d, err = next(t, w); err != nil || d.Frontier != 7 {
		t.Fatalf("%+v, %v", d, err)
	}
}

func TestAHoleEndsTheWatchAfterWhatCameBefore(t *testing.T) {
	for name, m := range map[string]*nats.Msg{
		"delivery left out":      delivery(9, 3, 0),
		"delivery again":         delivery(5, 1, 0),
		"revision going back":    delivery(4, 2, 0),
		"heartbeat ahead":        status("100", "Idle Heartbeat", "Nats-Last-Consumer", "2"),
		"consumer deleted":       status("409", "Consumer Deleted"),
		"server shutdown":        status("409", "Server Shutdown", "Nats-Pending-Messages", "3"),
		"leadership change":      status("409", "Leadership Change"),
		"no responders":          status("503", ""),
		"bad request":            status("400", "Bad Request"),
		"an unknown status":      status("777", "?"),
		"something without head": {Subject: "_INBOX.x.0"},
	} {
		t.Run(name, func(t *testing.T) {
			w := idleWatch(kv.AllKeys())
			w.onMessage(delivery(5, 1, 0))
			w.onMessage(m)
			w.onMessage(delivery(6, 2, 0)) // too late
			d, err := next(t, w)
			if err != nil || len(d.Updates) != 1 || d.Frontier != 5 {
				t.Fatalf("%+v, %v", d, err)
			}
			if _, err := next(t, w); !errors.Is(err, kv.ErrWatchLost) {
				t.Fatalf("error %v", err)
			}
		})
	}
}

// The delivery count can't show the restart of a consumer that has delivered nothing.
func TestAConsumerThatStartsOverEndsTheWatch(t *testing.T) {
	for revision, want := range map[int]error{9: kv.ErrWatchLost, 10: nil} {
		w := idleWatch(kv.AllKeys())
		w.onMessage(status("100", "Idle Heartbeat", "Nats-Last-Consumer", "0", "Nats-Last-Stream", "9"))
		w.onMessage(delivery(revision, 1, 0))

		if _, err := next(t, w); !errors.Is(err, want) {
			t.Errorf("revision %d after a heartbeat at 9: got error %v, want %v", revision, err, want)
		}
	}
}

func TestHarmlessStatuses(t *testing.T) {
	w := idleWatch(kv.AllKeys())
	w.onMessage(delivery(5, 1, 0))
	w.onMessage(status("100", "Idle Heartbeat", "Nats-Last-Consumer", "1"))
	w.onMessage(status("408", "Request Timeout", "Nats-Pending-Messages", "7"))
	w.onMessage(status("404", "No Messages", "Nats-Pending-Messages", "2"))
	w.onMessage(status("409", "Batch Completed", "Nats-Pending-Messages", "1"))
	w.onMessage(delivery(6, 2, 0))
	if d, err := next(t, w); err != nil || len(d.Updates) != 2 {
		t.Fatalf("%+v, %v", d, err)
	}
}

func TestHeadersDecideTheKind(t *testing.T) {
	const emptyIsValue, emptyIsTombstone = false, true
	for _, c := range []struct {
		header   nats.Header
		data     string
		emptyPut bool
		op       kv.Op
		reason   kv.Reason
	}{
		{nil, "v", emptyIsTombstone, kv.OpPut, kv.ReasonUser},
		{nil, "", emptyIsValue, kv.OpPut, kv.ReasonUser},
		{nil, "", emptyIsTombstone, kv.OpDelete, kv.ReasonUser},
		{nats.Header{"X": {"y"}}, "", emptyIsTombstone, kv.OpDelete, kv.ReasonUser},
		{nats.Header{"KV-Operation": {"DEL"}}, "", emptyIsValue, kv.OpDelete, kv.ReasonUser},
		{nats.Header{"KV-Operation": {"PURGE"}}, "", emptyIsValue, kv.OpPurge, kv.ReasonUser},
		{nats.Header{"Nats-Marker-Reason": {"MaxAge"}}, "", emptyIsTombstone, kv.OpAgedOut, kv.ReasonMaxAge},
		{nats.Header{"Nats-Marker-Reason": {"Purge"}}, "", emptyIsValue, kv.OpPurge, kv.ReasonPurge},
		{nats.Header{"Nats-Marker-Reason": {"Remove"}}, "", emptyIsValue, kv.OpDelete, kv.ReasonRemove},
		{nats.Header{"Nats-Msg-Size": {"5"}}, "", emptyIsTombstone, kv.OpPut, kv.ReasonUser},
		{nats.Header{"Nats-Msg-Size": {"0"}}, "", emptyIsTombstone, kv.OpDelete, kv.ReasonUser},
	} {
		w := idleWatch(kv.AllKeys())
		w.stream.EmptyIsTombstone = c.emptyPut
		m := delivery(1, 1, 0)
		m.Header, m.Data = c.header, []byte(c.data)
		w.onMessage(m)
		d, err := next(t, w)
		if err != nil || d.Updates[0].Op != c.op || d.Updates[0].Reason != c.reason {
			t.Errorf("%v %q: %+v, %v", c.header, c.data, d, err)
		}
	}
}

func TestSilenceEndsTheWatch(t *testing.T) {
	w := idleWatch(kv.AllKeys())
	w.src.cfg.Heartbeat = 20 * time.Millisecond
	w.alive.at, w.plan.dataAt, w.plan.probedAt = time.Now(), time.Now(), time.Now()
	if _, err := next(t, w); !errors.Is(err, kv.ErrWatchLost) {
		t.Fatalf("error %v", err)
	}
}

// A server visits every key before the first delivery. A watch that gave up meanwhile would never load a large bucket.
func TestTheFirstDeliveryOfALargeBucketMayTakeLong(t *testing.T) {
	w := idleWatch(kv.AllKeys())
	w.info.Subjects = 10_000_000
	lostAfter := func(silence time.Duration) bool {
		w.checkAlive()
		w.alive.at = time.Now().Add(-silence)
		w.checkAlive()
		return w.in.lost != nil
	}
	w.alive.at = time.Now()
	if lostAfter(30 * time.Second) {
		t.Fatalf("before the first delivery: %v", w.in.lost)
	}
	w.onMessage(delivery(1, 1, 0))
	if !lostAfter(30 * time.Second) {
		t.Error("the same silence after it did not end the watch")
	}
}

func TestRequestThatEndsDuringASnapshot(t *testing.T) {
	for scanned, wantLost := range map[string]bool{"8": true, "9": false} {
		w := idleWatch(kv.AllKeys())
		w.in.snapshot = snapshot{left: 3, open: 3, end: 9}
		w.onMessage(delivery(5, 1, 2))
		w.onMessage(status("100", "Idle Heartbeat", "Nats-Last-Consumer", "1", "Nats-Last-Stream", scanned))
		w.onMessage(status("408", "Request Timeout"))
		if lost := errors.Is(w.in.lost, kv.ErrWatchLost); lost != wantLost {
			t.Errorf("consumer at %s of 9: lost %t, want %t", scanned, lost, wantLost)
		}
	}
}

// BenchmarkTakeIn is what this package adds to each delivery, both goroutines' shares.
func BenchmarkTakeIn(b *testing.B) {
	const n = 5000
	msgs := make([]*nats.Msg, n)
	for i := range msgs {
		msgs[i] = delivery(i+1, i+1, n-i-1)
	}
	w := idleWatch(kv.AllKeys())
	d := kv.Delivery{Updates: make([]kv.Update, 0, n)}
	b.ReportAllocs()
	defer reportCPU(b, n, cpuTime(b))
	for b.Loop() {
		w.in = inflow{acks: w.in.acks, updates: w.in.updates}
		w.out.returned, w.out.reported.rev = mark{}, 0
		for _, m := range msgs {
			w.onMessage(m)
		}
		d.Updates = d.Updates[:0]
		var err error
		if d, err = w.Next(b.Context(), d, n, 1<<30); err != nil || len(d.Updates) != n {
			b.Fatal(len(d.Updates), err)
		}
	}
}

func TestIdleWatchKeepsNoLargeBuffer(t *testing.T) {
	const n = 1000
	w := idleWatch(kv.AllKeys())
	for i := 1; i <= n; i++ {
		w.onMessage(delivery(i, i, n-i))
	}
	for _, want := range []int{n, 0} {
		if d, _, err := w.take(t.Context(), kv.Delivery{}, n, 1<<20); err != nil || len(d.Updates) != want {
			t.Fatalf("%d updates, want %d: %v", len(d.Updates), want, err)
		}
	}
	if room := cap(w.in.updates) + cap(w.out.updates); room > maxIdleRoom {
		t.Errorf("room for %d updates", room)
	}
}

// cpuTime returns the process's CPU time, which is more reliable than the wall clock on shared cores.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func reportCPU(b *testing.B, each int, since time.Duration) {
	b.Helper()
	b.ReportMetric(float64(cpuTime(b)-since)/float64(b.N)/float64(each), "cpu-ns/each")
}
