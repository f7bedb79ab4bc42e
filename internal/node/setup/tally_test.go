package setup

import (
	"context"
	"errors"
	"math"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/kvwatch"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// layout is a bucket whose messages are computed.
type layout struct {
	messages int
	isMarker func(i int) bool
	// overwritten is the number of revisions before the last message.
	overwritten  uint64
	isLarge      bool
	rounds, read int
}

func (l *layout) revisionOf(i int) uint64 {
	return uint64(i+1) + uint64(i/(l.messages-1))*l.overwritten
}

func (l *layout) get(i int) kv.Update {
	l.read++
	u := kv.Update{Key: "k", Version: kv.Revision(l.revisionOf(i)), Op: kv.OpPut}
	if l.isMarker(i) {
		u.Op = kv.OpDelete
	}
	return u
}

func (l *layout) list(yield func(kv.KeyVersion, error) bool) {
	for i := 0; i < l.messages && yield(keyVersionOf(l.get(i)), nil); i++ {
	}
}

// firstAfter returns the index of the first message after a revision.
func (l *layout) firstAfter(revision uint64) int {
	return sort.Search(l.messages, func(i int) bool { return l.revisionOf(i) > revision })
}

func (l *layout) Read(_ context.Context, revisions []uint64) (found []kv.Update, err error) {
	if l.isLarge {
		return nil, kvwatch.ErrLargeValues
	}
	for _, revision := range revisions {
		if i := l.firstAfter(revision - 1); l.revisionOf(i) == revision {
			found = append(found, l.get(i))
		}
	}
	return found, nil
}

func (l *layout) Windows(_ context.Context, after []uint64, n int) ([]kvwatch.Window, error) {
	l.rounds++
	var windows []kvwatch.Window
	for _, revision := range after {
		first := l.firstAfter(revision)
		w := kvwatch.Window{After: revision, Remaining: uint64(l.messages - first)}
		for i := first; i < min(first+n, l.messages); i++ {
			w.Messages = append(w.Messages, l.get(i))
		}
		windows = append(windows, w)
	}
	return windows, nil
}

// count takes a tally in which markers matter once they are half of the messages.
func (l *layout) count(t *testing.T) (got, want float64, exact bool) {
	state := jetstream.StreamState{Msgs: uint64(l.messages), FirstSeq: 1, LastSeq: l.revisionOf(l.messages - 1)}
	matters := func(c tally) bool { return c.markers >= c.messages/2 }
	c, exact, err := takeTally(testkit.Context(t), l.list, l, &jetstream.StreamInfo{State: state}, matters)
	testkit.Must(t, err)
	for i := range l.messages {
		if l.isMarker(i) {
			want++
		}
	}
	return c.markers, want, exact
}

func TestTallyOfALargeBucket(t *testing.T) {
	const messages, beats = 400_000, 100_000_000
	for name, l := range map[string]*layout{
		"mixed":                    {isMarker: func(i int) bool { return i%4 != 0 }},
		"in runs":                  {isMarker: func(i int) bool { return i%500 >= 200 }},
		"rows first":               {isMarker: func(i int) bool { return i >= messages/4 }},
		"markers first":            {isMarker: func(i int) bool { return i < messages*3/4 }},
		"a few rows, then a beat":  {isMarker: func(i int) bool { return i >= 2000 }, overwritten: beats},
		"many rows, then the beat": {isMarker: func(i int) bool { return i >= messages/3 }, overwritten: beats},
	} {
		for _, l.isLarge = range []bool{false, true} {
			l.messages, l.read = messages, 0
			got, want, exact := l.count(t)
			if exact || math.Abs(got-want) > messages/14 || l.read > listedMessages {
				t.Errorf("%s: got %.0f markers from %d reads (exact %v), want about %.0f from at most %d",
					name, got, l.read, exact, want, listedMessages)
			}
		}
	}
}

func TestTallyReadsLittleOfABucketWithFewMarkers(t *testing.T) {
	for _, messages := range []int{20_000, 2_000_000} {
		l := &layout{messages: messages, isMarker: func(i int) bool { return i%10 == 0 }}
		l.count(t)
		if l.read > roughSample || l.rounds > 0 {
			t.Errorf("%d messages: got %d reads and %d rounds of windows, want %d and none",
				messages, l.read, l.rounds, roughSample)
		}
	}
}

func TestTallyCountsMarkersThatMayMatter(t *testing.T) {
	l := &layout{messages: listedMessages, isMarker: func(i int) bool { return i%700 < 300 }}
	if got, want, exact := l.count(t); got != want || !exact {
		t.Errorf("got %.0f markers (exact %v), want exactly %.0f", got, exact, want)
	}
}

func TestCheckReceivesAsMuchOfALargeBucketAsOfASmallOne(t *testing.T) {
	inShop(t, nil, func(s shop) {
		for _, prefix := range []string{"a", "b"} {
			s.write(prefix, 10_000, "")
			before := s.js.Conn().Stats().InMsgs
			note := s.markersNote()
			if got := s.js.Conn().Stats().InMsgs - before; got > 200 || note.Text != "" {
				s.Errorf("got %d messages and the note %q, want at most 200 and none", got, note.Text)
			}
		}
	})
}

func TestASampleFetchesNoLargeValues(t *testing.T) {
	inShop(t, nil, func(s shop) {
		for _, key := range []string{"a", "b", "c"} {
			testkit.Value(s.bound().Put(testkit.Context(s), key, make([]byte, 900<<10), kv.PutOptions{}))
		}
		ctx, before := testkit.Context(s), s.js.Conn().Stats().InBytes
		sampler := s.bound().Sampler(testkit.Value(s.info(ctx)))
		if _, err := sampler.Read(ctx, []uint64{1, 2, 3}); !errors.Is(err, kvwatch.ErrLargeValues) {
			s.Errorf("got %v from the reads, want %v", err, kvwatch.ErrLargeValues)
		}
		windows := testkit.Value(sampler.Windows(ctx, []uint64{0, 2, 3}, 2))
		if got := testkit.Value(s.info(ctx)).State.Consumers; got != 0 {
			s.Errorf("got %d consumers afterwards, want none", got)
		}
		if got := s.js.Conn().Stats().InBytes - before; got > 100<<10 {
			s.Errorf("got %d bytes, want less than one value", got)
		}
		for i, want := range []struct{ messages, remaining int }{{2, 3}, {1, 1}, {0, 0}} {
			if w := windows[i]; len(w.Messages) != want.messages || int(w.Remaining) != want.remaining {
				s.Errorf("got the window %+v, want %+v", w, want)
			}
		}
	})
}

// wantEstimates checks both kinds of sample on a bucket with 300 markers among 400 messages.
func (s shop) wantEstimates() {
	s.Helper()
	s.write("row", 100, "")
	s.churn("gone", 300)

	ctx := testkit.Context(s)
	info := testkit.Value(s.info(ctx))
	sampler := s.bound().Sampler(info)
	if got, ok := estimateByReads(ctx, sampler, info, roughSample); !ok || math.Abs(got.markers-300) > 25 {
		s.Errorf("got %.0f markers from reads (%v), want about 300", got.markers, ok)
	}
	if got, err := estimateByWindows(ctx, sampler, info, 4); err != nil || math.Abs(got.markers-300) > 25 {
		s.Errorf("got %.0f markers from windows (%v), want about 300", got.markers, err)
	}
}

func TestASampleNeedsOnlyOneConsumer(t *testing.T) {
	inShop(t, func(c *config) { c.MaxConsumers = 1 }, shop.wantEstimates)

	natstest.Virtual(t, func(t *testing.T) {
		srv := natstest.New(t)
		s := newShop(t, testkit.Value(srv.Connect()), nil)
		limits := map[string]server.JetStreamAccountLimits{"": {MaxMemory: -1, MaxStore: -1, MaxConsumers: 1}}
		testkit.Must(t, natstest.Raw(srv).GlobalAccount().UpdateJetStreamLimits(limits))
		s.wantEstimates()
	})
}

func TestASampleOfAReplicatedBucket(t *testing.T) {
	nc := testkit.Value(natstest.NewCluster(t, 3).Connect(0))
	newShop(t, nc, func(c *config) { c.Replicas = 3 }).wantEstimates()
}

func TestServersAreSampledAlike(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		nc := testkit.Value(natstest.NewProcess(t, v, "").Connect())
		newShop(t, nc, func(c *config) { c.Storage = jetstream.FileStorage }).wantEstimates()
	})
}

func TestCheckAsksForTheSideBucketsAtOnce(t *testing.T) {
	srv := natstest.New(t)
	newShop(t, testkit.Value(srv.Connect()), nil)
	relay := testkit.Value(natstest.StartRelay(natstest.Quality{Delay: 10 * time.Millisecond}, srv.Addr))
	t.Cleanup(relay.Close)
	meter := &natstest.Meter{Counts: func(string) bool { return true }}
	relay.Meter(meter)
	nc := testkit.Value(natstest.Connect(relay.URL()))
	t.Cleanup(nc.Close)

	testkit.Value(Of(testkit.Value(jetstream.New(nc)), "shop").Check(testkit.Context(t), Wanted{}))
	if got := meter.Take(); got.RoundTrips > len(got.Requests)*2/3 {
		t.Errorf("got %d round trips for %d requests, want at most two thirds", got.RoundTrips, len(got.Requests))
	}
}

func TestARestrictedUserCountsMarkersInTheWayThatIsLeft(t *testing.T) {
	for _, c := range []struct{ denied, operation, want string }{
		{"$JS.API.STREAM.MSG.GET.>", "DEL", "keeps delete markers for 3001 of its 3001 keys"},
		{"$JS.API.CONSUMER.>", "DEL", "was not checked for delete markers"},
		{"$JS.API.CONSUMER.>", "", ""},
	} {
		natstest.Virtual(t, func(t *testing.T) {
			rights := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{c.denied}}}
			srv := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
				o.Users, o.NoAuthUser = []*server.User{{Username: "u", Password: "p", Permissions: rights}}, "u"
			}})
			s := newShop(t, testkit.Value(srv.Connect()), func(c *config) { c.MaxMsgs = 2 * smallBucket })
			s.write("key", smallBucket+1, c.operation)
			if got := s.markersNote().Text; !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
				t.Errorf("without %s: got the note %q, want %q", c.denied, got, c.want)
			}
		})
	}
}
