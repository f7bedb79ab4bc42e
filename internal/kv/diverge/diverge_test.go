package diverge

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are in synctest bubbles.

func TestDiffers(t *testing.T) {
	const minute = int64(time.Minute)
	put := func(revision uint64, at int64, ttl time.Duration) kv.KeyVersion {
		return kv.KeyVersion{Version: kv.Revision(revision), UnixNano: at * minute, Op: kv.OpPut, TTL: ttl}
	}
	marker := func(revision uint64) kv.KeyVersion {
		return kv.KeyVersion{Version: kv.Revision(revision), Op: kv.OpDelete}
	}
	for want, cases := range map[bool]map[string]KeySeen{
		true: {
			"a revision that is used twice": {Mirror: put(5, 1, 0), Origin: put(5, 2, 0)},
			"a skipped delete":              {Mirror: put(3, 1, 0), Origin: marker(5)},
			"a skipped new key":             {Origin: put(5, 2, 0)},
			"a skipped write, and a filter": {Mirror: put(3, 1, 0), Origin: put(5, 2, 0), Partial: true},
			"a delete whose marker is gone": {Mirror: put(3, 1, 0), Proven: true},
			"a lost write":                  {Mirror: put(5, 2, 0), Origin: put(3, 1, 0)},
			"a lost write with time left":   {Mirror: put(5, 2, time.Hour), Origin: marker(4)},
			"a key with time left":          {Origin: put(5, 2, time.Hour), MaxAge: time.Hour},
		},
		false: {
			"the same message":            {Mirror: put(5, 1, 0), Origin: put(5, 1, 0)},
			"lag":                         {Mirror: put(5, 1, 0), Origin: put(11, 2, 0)},
			"a write since the listing":   {Mirror: put(11, 2, 0), Origin: put(5, 1, 0)},
			"a purge at the origin":       {Mirror: put(5, 1, 0)},
			"a marker that was removed":   {Origin: marker(5)},
			"two deletes":                 {Mirror: marker(3), Origin: marker(5)},
			"a filter":                    {Origin: put(5, 1, 0), Partial: true},
			"a TTL that ends here first":  {Mirror: put(3, 1, 0), Origin: put(5, 2, time.Minute)},
			"a TTL that ends there first": {Mirror: put(5, 2, time.Minute), Origin: put(3, 1, 0)},
			"the mirror's max age":        {Origin: put(5, 2, 0), MaxAge: time.Minute},
		},
	} {
		for name, seen := range cases {
			seen.Passed, seen.Now = 10, 10*minute
			if Differs(seen) != want {
				t.Errorf("%s: Differs returns %v", name, !want)
			}
		}
	}
}

// memoryLog has one message for each key, and no key twice.
type memoryLog struct {
	mu       sync.Mutex
	messages []kv.Update
	listed   []time.Time // when a listing began
	read     int         // the messages of all listings
}

func (l *memoryLog) all() []kv.Update {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.messages)
}

func (l *memoryLog) Info(context.Context) (kv.LogInfo, error) {
	n := uint64(len(l.all()))
	return kv.LogInfo{Mirror: true, Connected: true, Last: n, Messages: n}, nil
}

func (l *memoryLog) find(is func(kv.Update) bool) (kv.Entry, error) {
	all := l.all()
	if i := slices.IndexFunc(all, is); i >= 0 {
		return kv.Entry{Update: all[i]}, nil
	}
	return kv.Entry{}, kv.ErrKeyNotFound
}

func (l *memoryLog) Entry(_ context.Context, key string) (kv.Entry, error) {
	return l.find(func(u kv.Update) bool { return u.Key == key })
}

func (l *memoryLog) EntryAt(_ context.Context, revision uint64) (kv.Entry, error) {
	return l.find(func(u kv.Update) bool { return u.Version.Seq() == revision })
}

func (l *memoryLog) EntryFrom(_ context.Context, revision uint64) (kv.Entry, error) {
	return l.find(func(u kv.Update) bool { return u.Version.Seq() >= revision })
}

func (l *memoryLog) VersionsAfter(_ context.Context, revision uint64) iter.Seq2[kv.KeyVersion, error] {
	return func(yield func(kv.KeyVersion, error) bool) {
		rest := l.all()[revision:]
		l.mu.Lock()
		l.listed, l.read = append(l.listed, time.Now()), l.read+len(rest)
		l.mu.Unlock()
		for _, u := range rest {
			if !yield(versionOf(kv.Entry{Update: u}, nil)) {
				return
			}
		}
	}
}

// world is a mirror that never seems to lose its origin, as after an outage between two readings.
type world struct {
	t              *testing.T
	mirror, origin memoryLog
	nodes          []*Tracker
	written        int
}

// write writes new keys to the origin, one each millisecond. The mirror skips those whose revisions it has.
func (w *world) write(n int) {
	for range n {
		time.Sleep(time.Millisecond)
		w.written++
		w.origin.mu.Lock()
		revision := len(w.origin.messages) + 1
		u := kv.Update{
			Key: fmt.Sprint(w.written), Version: kv.Revision(uint64(revision)),
			UnixNano: time.Now().UnixNano(), Op: kv.OpPut,
		}
		w.origin.messages = append(w.origin.messages, u)
		w.origin.mu.Unlock()
		if revision > len(w.mirror.all()) {
			w.mirror.mu.Lock()
			w.mirror.messages = append(w.mirror.messages, u)
			w.mirror.mu.Unlock()
			for _, node := range w.nodes {
				node.Received([]kv.Update{u})
			}
		}
	}
}

// cut makes the origin lose two messages, and write more a second later.
func (w *world) cut() {
	synctest.Wait()
	w.origin.messages = w.origin.messages[:len(w.origin.messages)-2]
	time.Sleep(time.Second)
	w.write(5)
}

func (w *world) start(file string, others int) *Tracker {
	node, tasks := new(Tracker), new(task.Group)
	w.t.Cleanup(tasks.Stop)
	info, _ := w.mirror.Info(w.t.Context())
	info.Consumers = others + 1
	node.Opened(info, true)
	node.Start(tasks, Config{File: file, Strict: others == 0, Log: slog.New(slog.DiscardHandler),
		Open: func(context.Context) (Pair, error) { return Pair{Mirror: &w.mirror, Origin: &w.origin}, nil },
	})
	w.nodes = append(w.nodes, node)
	return node
}

func routine(node *Tracker) {
	node.Routine(0, 0)
	time.Sleep(5 * time.Second)
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t}
		w.write(100)
		test(t, w)
	})
}

func TestTheRoutineCheckFindsAnOutageThatNoReadingShowed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		node := w.start("", 0)
		w.write(10)
		w.cut()
		for range 10 { // shorter pauses don't displace that of the outage
			time.Sleep(200 * time.Millisecond)
			w.write(1)
		}
		routine(node)
		if s := node.State(); s.Parted == "" {
			t.Errorf("the state is %+v", s)
		}
	})
}

func TestAWaitFindsWhatTheRoutineCheckHasMissed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		node := w.start("", 0)
		w.write(10)
		w.cut()
		for range mostPauses {
			time.Sleep(5 * time.Second)
			w.write(1)
		}
		routine(node)
		if before, after := node.State(), node.Ask(t.Context()); before.Parted != "" || after.Parted == "" {
			t.Errorf("the state is %+v before the wait, and %+v after it", before, after)
		}
	})
}

func TestARestartComparesOnlyWhatIsNew(t *testing.T) {
	file := filepath.Join(t.TempDir(), "mirror.json")
	inWorld(t, func(t *testing.T, w *world) {
		node := w.start(file, 0)
		w.write(50)
		routine(node)
		w.write(20)
		w.origin.read = 0
		node = w.start(file, 0)
		synctest.Wait()
		if s := node.State(); w.origin.read != 20 || s.Awaited || s.Parted != "" {
			t.Errorf("the restart has read %d messages, and has the state %+v", w.origin.read, s)
		}

		w.cut()
		node.Ask(t.Context())
		if s := w.start(file, 1000).State(); s.Parted == "" {
			t.Errorf("a restart forgets that the mirror has parted: %+v", s)
		}
	})
}

func TestTheNodesOfASiteSpreadTheirListings(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const nodes = 300
		for range nodes {
			w.start("", nodes-1)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		perSecond := map[int64]int{}
		for _, at := range w.origin.listed {
			perSecond[at.Unix()]++
		}
		if len(w.origin.listed) != nodes || len(perSecond) < 20 {
			t.Errorf("%d listings in these seconds: %v", len(w.origin.listed), perSecond)
		}
	})
}

func TestAStrictNodeIsNotReadyWhileItsFirstComparisonFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, tasks := new(Tracker), new(task.Group)
		defer tasks.Stop()
		node.Opened(kv.LogInfo{Mirror: true, Connected: true}, false)
		node.Start(tasks, Config{Strict: true, Log: slog.New(slog.DiscardHandler),
			Open: func(context.Context) (Pair, error) { return Pair{}, context.DeadlineExceeded },
		})
		for _, c := range []struct {
			after   time.Duration
			awaited bool
		}{{30 * time.Second, true}, {time.Minute, false}} {
			time.Sleep(c.after)
			if s := node.State(); s.Awaited != c.awaited || s.Unchecked == "" {
				t.Errorf("after another %v, the state is %+v", c.after, s)
			}
		}
	})
}

func TestAWaitAfterManyWritesListsNothing(t *testing.T) {
	for _, lost := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world) {
			node := w.start("", 0)
			w.write(3 * mostListed)
			if lost {
				w.cut()
			}
			w.origin.read = 0
			s := node.Ask(t.Context())
			if (s.Parted != "") != lost || !lost && (w.origin.read > 0 || s.Through != uint64(w.written)) {
				t.Errorf("with a loss: %v, the wait has listed %d messages, and gives %+v", lost, w.origin.read, s)
			}
		})
	}
}

func TestAWaitAfterManyWritesFindsALossBehindAnOverwrittenMessage(t *testing.T) {
	file := filepath.Join(t.TempDir(), "mirror.json")
	inWorld(t, func(t *testing.T, w *world) {
		node := w.start(file, 0)
		w.write(3 * mostListed)
		last := len(w.origin.messages)
		w.cut()
		w.origin.messages[last-1] = w.origin.messages[last] // the origin no longer has that revision
		routine(node)
		node = w.start(file, 0)
		w.write(3 * mostListed)
		if before, after := node.State(), node.Ask(t.Context()); before.Parted != "" || after.Parted == "" {
			t.Errorf("the state is %+v before the wait, and %+v after it; want a difference only then", before, after)
		}
	})
}

func TestAComparisonOfTheNewestMessagesLeavesTheOthersToAWait(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		node := w.start("", 0)
		synctest.Wait()
		want := node.State().Compared
		w.write(50)
		routine(node)
		w.write(20)
		node.Routine(1, 0) // a reason for a comparison from where the routine check has ended
		time.Sleep(time.Minute)
		if s := node.State(); s.Through != uint64(w.written) || s.Compared != want {
			t.Errorf("the state is %+v, want it through %d and compared up to %d", s, w.written, want)
		}
	})
}

func TestOriginLoss(t *testing.T) {
	written := time.Unix(1000, 0)
	copied := kv.Sample{Revision: 10, UnixNano: written.UnixNano()}
	for name, c := range map[string]struct {
		origin kv.LogInfo
		want   error
	}{
		"the same state":          {kv.LogInfo{Began: written.Add(-time.Hour), Last: 10}, nil},
		"ahead":                   {kv.LogInfo{Last: 20}, nil},
		"another server's clock":  {kv.LogInfo{Began: written.Add(time.Millisecond), Last: 10}, nil},
		"a mirror that stands in": {kv.LogInfo{Mirror: true, Last: 5}, nil},
		"restored":                {kv.LogInfo{Last: 9}, kv.ErrLogRewound},
		"re-created":              {kv.LogInfo{Began: written.Add(time.Hour)}, kv.ErrLogReplaced},
		"re-created and longer":   {kv.LogInfo{Began: written.Add(time.Hour), Last: 20}, kv.ErrLogReplaced},
	} {
		if got := OriginLoss(c.origin, copied); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
	if got := OriginLoss(kv.LogInfo{Began: written, Last: 10}, kv.Sample{Revision: 10}); got != nil {
		t.Errorf("without a time: got %v, want nil", got)
	}
}
