package diverge

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are in synctest bubbles, where the time that a wait takes counts its round trips.

// keyedLog is a log whose messages can be overwritten. It does not change while it is read.
type keyedLog struct {
	at      []kv.Update // by revision, from 1; those that are gone are zero
	last    map[string]uint64
	history bool
	// roundTrip is the time of a request. A call takes as many as on a small bucket across a leaf link.
	roundTrip        time.Duration
	requests, listed atomic.Int64
}

func newKeyedLog() *keyedLog { return &keyedLog{at: make([]kv.Update, 1), last: map[string]uint64{}} }

func (l *keyedLog) head() uint64 { return uint64(len(l.at) - 1) }

func (l *keyedLog) store(u kv.Update) {
	if !l.history {
		l.purge(u.Key)
	}
	l.at = append(l.at, make([]kv.Update, u.Version.Seq()-l.head())...)
	l.at[l.head()], l.last[u.Key] = u, l.head()
}

func (l *keyedLog) purge(key string) {
	l.at[l.last[key]] = kv.Update{}
	delete(l.last, key)
}

func (l *keyedLog) request(n int) {
	l.requests.Add(int64(n))
	time.Sleep(time.Duration(n) * l.roundTrip)
}

func (l *keyedLog) get(revision uint64) (kv.Entry, error) {
	if revision > l.head() || l.at[revision].Key == "" {
		return kv.Entry{}, kv.ErrKeyNotFound
	}
	return kv.Entry{Update: l.at[revision]}, nil
}

func (l *keyedLog) Info(context.Context) (kv.LogInfo, error) {
	l.request(1)
	info := kv.LogInfo{Mirror: true, Connected: true, Last: l.head(), Messages: uint64(len(l.last))}
	info.Retention.History = l.history
	return info, nil
}

func (l *keyedLog) Entry(_ context.Context, key string) (kv.Entry, error) {
	l.request(2)
	return l.get(l.last[key])
}

func (l *keyedLog) EntryAt(_ context.Context, revision uint64) (kv.Entry, error) {
	l.request(1)
	return l.get(revision)
}

func (l *keyedLog) EntryFrom(ctx context.Context, revision uint64) (kv.Entry, error) {
	e, err := l.EntryAt(ctx, revision)
	if err != nil {
		l.request(2)
	}
	for ; err != nil && revision < l.head(); revision++ {
		e, err = l.get(revision + 1)
	}
	return e, err
}

func (l *keyedLog) VersionsAfter(_ context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		l.request(6)
		for at := revision + 1; at <= l.head(); at++ {
			if e, err := l.get(at); err == nil {
				l.listed.Add(1)
				if !yield(versionOf(e, nil)) {
					return
				}
			}
		}
	}
}

// site is a node whose mirror is a round trip away from its origin.
type site struct {
	mirror, origin *keyedLog
	node           Tracker
	isCopied       func(key string) bool // nil for all keys
	lags           bool                  // the mirror copies nothing more
}

func (s *site) write(key string, op kv.Op) {
	time.Sleep(time.Microsecond)
	u := kv.Update{Key: key, Version: kv.Revision(s.origin.head() + 1), UnixNano: time.Now().UnixNano(), Op: op}
	s.origin.store(u)
	if !s.lags && s.origin.head() > s.mirror.head() && (s.isCopied == nil || s.isCopied(key)) {
		s.mirror.store(u)
		s.node.Received([]kv.Update{u})
	}
}

func (s *site) put(prefix string, keys int) {
	for i := range keys {
		s.write(fmt.Sprint(prefix, i), kv.OpPut)
	}
}

// rounds calls round n times, with a pause after each.
func rounds(n int, round func(i int)) {
	for i := range n {
		round(i)
		time.Sleep(2*leastPause + time.Duration(i*37%n)*time.Millisecond)
	}
}

// sessions puts and deletes keys, and purges their delete markers from the origin.
func (s *site) sessions(prefix string, n int) {
	for i := range n {
		key := fmt.Sprint(prefix, "-", i)
		s.write(key, kv.OpPut)
		s.write(key, kv.OpDelete)
		s.origin.purge(key)
	}
}

// lose makes the origin lose the writes of lost, which overwrites no key, during an outage that the node does not see.
func (s *site) lose(lost func()) {
	head := s.origin.head()
	lost()
	for _, u := range s.origin.at[head+1:] {
		delete(s.origin.last, u.Key)
	}
	s.origin.at = s.origin.at[:head+1]
	time.Sleep(time.Minute)
}

// start starts the node, on a bucket with more rows than a wait lists.
func (s *site) start(t *testing.T) {
	s.put("row", 1500)
	tasks := new(task.Group)
	t.Cleanup(tasks.Stop)
	info, _ := s.mirror.Info(t.Context())
	s.node.Opened(info, true)
	pair := Pair{Mirror: s.mirror, Origin: s.origin, Partial: s.isCopied != nil}
	s.node.Start(tasks, Config{
		Log: slog.New(slog.DiscardHandler), Open: func(context.Context) (Pair, error) { return pair, nil },
	})
	time.Sleep(time.Minute)
	synctest.Wait()
}

type cost struct{ roundTrips, requests, listed int64 }

func (s *site) wait(t *testing.T) (*State, cost) {
	synctest.Wait()
	s.origin.roundTrip = time.Second
	s.origin.requests.Store(0)
	s.origin.listed.Store(0)
	began := time.Now()
	state := s.node.Ask(t.Context())
	return state, cost{int64(time.Since(began) / time.Second), s.origin.requests.Load(), s.origin.listed.Load()}
}

func counters(s *site) { rounds(50, func(int) { s.put("counter", 100) }) }

// A listing takes six round trips. The search for the origin's last message takes three for each round.
var patterns = []struct {
	name     string
	cost     cost
	write    func(*site)
	isCopied func(string) bool
	history  bool // of the origin
}{
	{name: "no writes", cost: cost{2, 2, 0}, write: func(*site) {}},
	{name: "six writes", cost: cost{3, 8, 0}, write: func(s *site) { s.put("new", 3); s.put("new", 3) }},
	{name: "some new rows", cost: cost{8, 8, 900}, write: func(s *site) { s.put("new", 900) }},
	{name: "many new rows", cost: cost{3, 5, 0}, write: func(s *site) {
		rounds(50, func(i int) { s.put(fmt.Sprint("new", i, "-"), 100) })
	}},
	{name: "counters", cost: cost{5, 6, 0}, write: counters},
	{name: "one busy key", cost: cost{5, 6, 0}, write: func(s *site) { rounds(3000, func(int) { s.put("busy", 1) }) }},
	{name: "counters between new rows", cost: cost{5, 14, 0}, write: func(s *site) {
		rounds(50, func(i int) { s.put(fmt.Sprint("new", i, "-"), 1); s.put("counter", 100) })
	}},
	{name: "the newest rows again", cost: cost{8, 8, 800}, write: func(s *site) {
		for i := 700; i < 1500; i++ {
			s.write(fmt.Sprint("row", i), kv.OpPut)
		}
	}},
	{name: "history only at the origin", cost: cost{8, 8, 900}, history: true, write: func(s *site) {
		rounds(3, func(int) { s.put("counter", 300) })
	}},
	{name: "some purged markers", cost: cost{10, 208, 0}, write: func(s *site) { s.sessions("session", 300) }},
	{name: "many purged markers", cost: cost{21, 227, 0}, write: func(s *site) {
		rounds(50, func(i int) { s.sessions(fmt.Sprint("session", i), 100) })
	}},
	{name: "busy keys and lag", cost: cost{10, 208, 1}, write: func(s *site) {
		s.put("counter", 100)
		s.lags = true
		s.put("counter", 100)
	}},
	// In the remaining patterns the mirror's messages say little about the origin's.
	{name: "counters and lag", cost: cost{24, 262, 1}, write: func(s *site) {
		counters(s)
		s.lags = true
		s.put("counter", 100)
	}},
	{name: "rows that only the origin has dropped", cost: cost{39, 330, 4}, write: func(s *site) {
		before := s.origin.head()
		rounds(50, func(i int) { s.put(fmt.Sprint("old", i, "-"), 100) })
		for _, u := range s.origin.at[before+1:] {
			s.origin.purge(u.Key)
		}
	}},
	{
		name: "counters and a filter", cost: cost{13, 299, 0}, isCopied: func(key string) bool { return key[0] != 'x' },
		write: func(s *site) {
			rounds(50, func(i int) { s.put(fmt.Sprint("x", i, "-"), 20); s.put("counter", 100) })
		},
	},
}

func TestAWaitTakesAFewRoundTrips(t *testing.T) {
	for _, p := range patterns {
		t.Run(p.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &site{mirror: newKeyedLog(), origin: newKeyedLog(), isCopied: p.isCopied}
				s.origin.history = p.history
				s.start(t)
				p.write(s)
				state, got := s.wait(t)
				if state.Parted+state.Unchecked != "" || state.Through != s.mirror.head() {
					t.Errorf("the state is %+v, want no difference through %d", state, s.mirror.head())
				}
				if got != p.cost {
					t.Errorf("the wait costs %+v, want %+v", got, p.cost)
				}
			})
		})
	}
}

func TestAWaitFindsALossAmongAnyWrites(t *testing.T) {
	for _, p := range patterns {
		t.Run(p.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &site{mirror: newKeyedLog(), origin: newKeyedLog(), isCopied: p.isCopied}
				s.origin.history = p.history
				s.start(t)
				s.lose(func() { s.put("lost", 40) })
				// The mirror skips one row, between revisions that are overwritten.
				rounds(20, func(int) { s.put("busy", 1) })
				s.put("skipped", 1)
				rounds(30, func(int) { s.put("busy", 1) })
				p.write(s)
				if state, _ := s.wait(t); state.Parted == "" {
					t.Errorf("the state is %+v, want a difference", state)
				}
			})
		})
	}
}

func TestALostWriteIsFoundAmongPurgedMarkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{mirror: newKeyedLog(), origin: newKeyedLog()}
		s.put("row", 10)
		mark := s.mirror.head()
		s.sessions("before", 40)
		// The origin has used this revision for a message that is purged, so only a read of the key shows the loss.
		lost := kv.Update{Key: "row3", Version: kv.Revision(s.mirror.head() + 1), UnixNano: 1, Op: kv.OpDelete}
		s.mirror.store(lost)
		s.sessions("after", 40)
		r, err := CompareOnce(t.Context(), Pair{Mirror: s.mirror, Origin: s.origin}, Result{Mark: mark}, Differs)
		if want := lost.Version.Seq() - 1; err != nil || r.Key != lost.Key || r.Mark != want {
			t.Errorf("the result is %+v, %v; want the key %s and the mark %d", r, err, lost.Key, want)
		}
	})
}

func TestTheMirrorDoesNotChangeWhatASearchFinds(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	const revisions = 2000
	newLog := func() *keyedLog {
		l := newKeyedLog()
		for at := uint64(0); ; {
			if at += 1 + random.Uint64N(1<<random.IntN(11)); at > revisions {
				return l
			}
			op := []kv.Op{kv.OpPut, kv.OpDelete}[random.IntN(2)]
			l.store(kv.Update{Key: fmt.Sprint(at), Version: kv.Revision(at), Op: op})
		}
	}
	for range 300 {
		mirror, origin := newLog(), newLog()
		upTo := []uint64{0, random.Uint64N(revisions), random.Uint64N(revisions), revisions}
		for _, slack := range []uint64{1, nearEnough} {
			found, err := Pair{Mirror: mirror, Origin: origin}.lastAtOrigin(t.Context(), slack, upTo...)
			if err != nil {
				t.Fatal(err)
			}
			for i, m := range found {
				var want uint64
				for _, u := range slices.Backward(origin.at[:min(upTo[i], origin.head())+1]) {
					if want = u.Version.Seq(); want != 0 {
						break
					}
				}
				if got := m.Version.Seq(); got > want || got+slack <= want || (got == 0) != (want == 0) {
					t.Fatalf("up to %d with a slack of %d, the search finds %d, want %d", upTo[i], slack, got, want)
				}
			}
		}
	}
}
