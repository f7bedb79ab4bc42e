package erase

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

func purge(q *Queue, key string) bool { return q.Commit([]kv.Update{{Key: key, Op: kv.OpPurge}}) }

func TestQueueIsBoundedAndLosesNoKey(t *testing.T) {
	q, r := NewQueue(Backend{}), rand.New(rand.NewPCG(1, 2))
	var keys []string
	writes := 0
	for i := range 20_000 {
		key := fmt.Sprintf("t%d.%x%s", r.IntN(3), r.Uint32(), strings.Repeat("x", r.IntN(200)))
		keys = append(keys, key)
		if purge(q, key) {
			writes++
			q.Saved()
		}
		if i == 30 {
			q.Take(Routine) // a pass that never ends
		}
	}
	next := NewQueue(Backend{})
	next.Load(q.Record())
	spans := next.Take(Routine)
	if len(spans) > maxSpans || writes > 1000 || spans.Contains([]byte("dother")) {
		t.Errorf("%d writes of the record, which ends as %q", writes, spans)
	}
	for _, key := range keys {
		if !spans.Contains(store.AppendKey(nil, store.SpaceData, key)) {
			t.Fatalf("%s is lost", key)
		}
	}
}

func TestPurgeDuringAPassNeedsAnother(t *testing.T) {
	q := NewQueue(Backend{})
	purge(q, "a")
	q.Take(Routine)
	purge(q, "a")
	q.Done(Routine)
	if !q.Due(Routine) {
		t.Error("nothing is due")
	}
}

func TestUnreadableRecordErasesEverywhere(t *testing.T) {
	for _, record := range []string{"\x00", "\x07\x01d\x01e", "\x00\x09d", "\x00\x01e\x01d"} {
		q := NewQueue(Backend{})
		q.Load([]byte(record))
		if !q.Take(Urgent).Contains([]byte("dany")) {
			t.Errorf("the record %q is ignored", record)
		}
	}
}

type emptyStore struct{ store.Store }

func (emptyStore) Stats() store.Stats { return store.Stats{} }

func TestSteadyPurgesTakeABoundedShareOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const took = 3 * time.Second
		var worked [classes]time.Duration
		q := NewQueue(Backend{})
		q.Pass = func(_ context.Context, c Class) (time.Duration, error) {
			q.Take(c)
			time.Sleep(took)
			q.Done(c)
			worked[c] += took
			return took, nil
		}
		var tasks task.Group
		Worker{Store: emptyStore{}, Queue: q}.AddTo(&tasks)
		for i := range 3600 {
			q.Stage(Urgent, Row(fmt.Sprint("secret.", i)))
			purge(q, fmt.Sprint("row.", i))
			time.Sleep(time.Second)
		}
		tasks.Stop()
		for c, limit := range [classes]time.Duration{time.Hour / 10, time.Hour / 100} {
			if worked[c] > limit || worked[c] < limit/2 {
				t.Errorf("class %d has worked for %v of an hour, want nearly %v", c, worked[c], limit)
			}
		}
	})
}

func TestASecretThatAnEarlierProcessHasLeftIsErasedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		earlier := NewQueue(Backend{})
		earlier.Stage(Urgent, Row("secret"))
		purge(earlier, "secret")

		q := NewQueue(Backend{})
		q.Load(earlier.Record())
		q.Pass = func(_ context.Context, c Class) (time.Duration, error) {
			q.Take(c)
			q.Done(c)
			return 0, nil
		}
		var tasks task.Group
		defer tasks.Stop()
		Worker{Store: emptyStore{}, Queue: q}.AddTo(&tasks)
		synctest.Wait()
		if q.Due(Urgent) {
			t.Error("the erasure is still due, want it done before any time has passed")
		}
	})
}

func TestFirstListEndsWithAnyOtherBatch(t *testing.T) {
	for _, c := range []struct {
		empty          bool
		listedTo, want [3]uint64
	}{
		{true, [3]uint64{7, 7, 7}, [3]uint64{7, 7, 7}},
		{true, [3]uint64{7, 9, 9}, [3]uint64{7}},
		{true, [3]uint64{7, 0, 7}, [3]uint64{7}},
		{true, [3]uint64{0, 7, 7}, [3]uint64{}},
		{false, [3]uint64{7, 7, 7}, [3]uint64{}},
	} {
		f := FirstList{Open: c.empty}
		for i, to := range c.listedTo {
			if got := f.Next(to); got != c.want[i] {
				t.Errorf("%+v: batch %d returns %d", c, i, got)
			}
		}
	}
}
