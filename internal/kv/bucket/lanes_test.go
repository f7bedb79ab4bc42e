package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// The sleeps in this file are on virtual time.

// laneServer stores batches in two steps of a millisecond each. It can refuse them, or lose the reply.
type laneServer struct {
	lanes Lanes

	mu       sync.Mutex
	random   *rand.Rand // nil for a server without faults
	last     uint64
	versions map[string]kv.Version
	// stored has the revision of each value, and sizes the number of operations in each stored batch.
	stored map[string]uint64
	sizes  []int
}

func newLaneServer() *laneServer {
	return &laneServer{versions: map[string]kv.Version{}, stored: map[string]uint64{}}
}

var errRefused = errors.New("refused for no reason of the batch")

func (s *laneServer) write(ctx context.Context, own kv.Batch) (kv.Version, error) {
	send := func(_ context.Context, j *Joined) (kv.Version, error) {
		batch := own
		if j != nil {
			batch = j.Batch
		}
		time.Sleep(time.Millisecond)
		if err := j.BeginCommit(false); err != nil {
			return kv.Version{}, err
		}
		time.Sleep(time.Millisecond)
		return s.commit(batch, j)
	}
	return s.lanes.Write(ctx, own, Route{Keys: []string{""}, MaxBatch: 1000, Patience: time.Minute, Send: send})
}

func (s *laneServer) commit(batch kv.Batch, j *Joined) (kv.Version, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := batch.Validate(); err != nil {
		return kv.Version{}, err
	}
	conflicts := map[string]error{}
	for i, op := range batch.Ops {
		if s.versions[op.Key] != op.At {
			conflicts[op.Key] = &kv.BatchError{Index: i, Key: op.Key, Err: &kv.ConflictError{Key: op.Key}}
		}
	}
	for _, c := range batch.Checks {
		if s.versions[c.Key] != c.At {
			conflicts[c.Key] = &kv.CheckError{Check: c}
		}
	}
	j.NoteConflicts(conflicts)
	for err := range maps.Values(conflicts) {
		return kv.Version{}, err
	}

	fault := -1
	if s.random != nil {
		fault = s.random.IntN(12)
	}
	if fault == 0 {
		return kv.Version{}, errRefused
	}
	for _, op := range batch.Ops {
		s.last++
		if s.stored[string(op.Value)] != 0 {
			return kv.Version{}, fmt.Errorf("the value %s is stored twice", op.Value)
		}
		s.versions[op.Key], s.stored[string(op.Value)] = kv.Revision(s.last), s.last
	}
	s.sizes = append(s.sizes, len(batch.Ops))
	if fault == 1 {
		return kv.Version{}, kv.ErrOutcomeUnknown
	}
	return kv.Revision(s.last), nil
}

// batchOf writes all keys but the last, which it checks. It expects their present versions.
func (s *laneServer) batchOf(id string, keys ...string) (b kv.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	checked := keys[len(keys)-1]
	for _, key := range keys[:len(keys)-1] {
		b.Ops = append(b.Ops, kv.BatchOp{Kind: kv.BatchUpdate, Key: key, Value: []byte(id + key), At: s.versions[key]})
	}
	b.Checks = []kv.Check{{Key: checked, At: s.versions[checked]}}
	return b
}

func TestWaitingBatchesGoAsOneAndFailSeparately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newLaneServer(), time.Now()
		var all sync.WaitGroup
		errs := make([]error, 10)
		for i := range errs {
			batch, patience := s.batchOf("v", fmt.Sprint("k", i), "shared"), time.Minute
			switch i {
			case 3:
				batch.Ops[0].At = kv.Revision(99)
			case 5: // it ends after its batch is taken, and before that is committed
				patience = 2500 * time.Microsecond
			}
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				_, errs[i] = s.write(ctx, batch)
				if took := time.Since(began); i == 0 && took != 2*time.Millisecond {
					t.Errorf("the first caller took %v, want the server's 2ms", took)
				}
			})
			synctest.Wait()
		}
		all.Wait()

		for i, err := range errs {
			want := map[int]error{3: kv.ErrConflict, 5: kv.ErrNotWritten}[i]
			if !errors.Is(err, want) {
				t.Errorf("caller %d got %v, want %v", i, err, want)
			}
		}
		if want := []int{1, 7}; !slices.Equal(s.sizes, want) {
			t.Errorf("the server has stored batches of %v rows, want %v", s.sizes, want)
		}
	})
}

func TestEachAnswerOfALaneIsTrue(t *testing.T) {
	largest := 0
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			s := newLaneServer()
			s.random = rand.New(rand.NewPCG(seed, 0))
			type result struct {
				batch kv.Batch
				last  kv.Version
				err   error
			}
			results := make([]result, 16*20)
			var all sync.WaitGroup
			for caller := range 16 {
				r := rand.New(rand.NewPCG(seed, uint64(1+caller)))
				all.Go(func() {
					for n := range 20 {
						var keys []string
						for _, key := range r.Perm(100)[:2+r.IntN(2)] {
							keys = append(keys, fmt.Sprint("k", key))
						}
						ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+r.IntN(12_000))*time.Microsecond)
						own := &results[caller*20+n]
						own.batch = s.batchOf(fmt.Sprint(caller, "/", n), keys...)
						own.last, own.err = s.write(ctx, own.batch)
						cancel()
					}
				})
			}
			all.Wait()
			time.Sleep(time.Second)
			synctest.Wait() // for the batches that have outlasted their callers

			for _, r := range results {
				end := len(r.batch.Ops) - 1
				first, last := s.stored[string(r.batch.Ops[0].Value)], s.stored[string(r.batch.Ops[end].Value)]
				isRefusal := errors.Is(r.err, kv.ErrConflict) || errors.Is(r.err, kv.ErrNotWritten) ||
					r.err == errRefused
				isTrue := (r.err == nil && last == r.last.Seq() && first+uint64(end) == last) ||
					(isRefusal && first == 0) || errors.Is(r.err, kv.ErrOutcomeUnknown)
				if !isTrue {
					t.Errorf("seed %d: got %v and %v for a batch that is stored from %d to %d",
						seed, r.last, r.err, first, last)
				}
			}
			if len(s.lanes.busy) != 0 {
				t.Errorf("seed %d: %d lanes are busy, want none", seed, len(s.lanes.busy))
			}
			largest = max(largest, slices.Max(s.sizes))
		})
	}
	if largest < 4 {
		t.Errorf("the largest batch has %d rows, want a joined one", largest)
	}
}

func TestAServerThatConfusesChecksGetsNoNewOnes(t *testing.T) {
	checking := func(key, checked string) *member {
		return &member{Batch: kv.Batch{Ops: []kv.BatchOp{{Key: key}}, Checks: []kv.Check{{Key: checked}}}}
	}
	at := &lane{Route: Route{MaxBatch: 1000, NeedsEqualChecks: true}}
	at.waiting = []*member{checking("a", "ban.1"), checking("b", "ban.2"), checking("c", "ban.1")}
	if taken := at.take(); len(taken) != 2 || at.waiting[0].Ops[0].Key != "b" {
		t.Errorf("%d batches are joined, and %v waits; want two, and the one with the other check",
			len(taken), at.waiting[0].Ops)
	}
}

func TestBatchesThatCannotBeJoinedDoNotQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newLaneServer(), time.Now()
		var all sync.WaitGroup
		for i := range 50 {
			batch := s.batchOf(fmt.Sprint(i), "latest", "shared")
			all.Go(func() { _, _ = s.write(t.Context(), batch) }) // all but one conflict
		}
		all.Wait()
		if took := time.Since(began); took != 4*time.Millisecond {
			t.Errorf("50 batches of one key took %v of virtual time, want the 4ms of two", took)
		}
	})
}
