package projections

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/protocol"
)

// These tests are about decisions that share a batch.

type decideFunc = func(tf.TallyView) ([]*pb.Change, error)

// caller is a call of Decide, and then its result.
type caller struct {
	f        decideFunc
	timeout  time.Duration
	end      runtime.Seq
	err      error
	panicked any
}

func callers(n int, f func(i int) decideFunc) (all []*caller) {
	for i := range n {
		all = append(all, &caller{f: f(i)})
	}
	return all
}

// together queues the calls in order behind a decision that appends one record. Their appends go to answer, if that is not
// nil, and it returns how many there were.
func (w *world) together(p *tf.TallyProjection, answer func(attempt int, land landFunc) protocol.DecideAnswer, all ...*caller) (appends int) {
	queued := make(chan struct{})
	appends = -1
	w.answer = func(land landFunc) protocol.DecideAnswer {
		<-queued
		if appends >= 0 && answer != nil {
			appends++
			return answer(appends, land)
		}
		appends++
		return land()
	}
	var wg sync.WaitGroup
	wg.Go(func() { testkit.Value(p.Decide(w.ctx, always(&pb.Change{Group: "first", Name: "x"}))) })
	for _, c := range all {
		synctest.Wait()
		wg.Go(func() {
			defer func() { c.panicked = recover() }()
			ctx, cancel := context.WithCancel(w.ctx)
			defer cancel()
			if c.timeout > 0 {
				time.AfterFunc(c.timeout, cancel)
			}
			c.end, c.err = p.Decide(ctx, c.f)
		})
	}
	synctest.Wait()
	close(queued)
	wg.Wait()
	synctest.Wait()
	return appends
}

func (w *world) total(v tf.TallyView, name string) int64 {
	row, _, err := v.Counter.Get(w.ctx, tf.CounterKey{Group: "g", Name: name})
	testkit.Check(err)
	return row.GetTotal()
}

// names returns the names of the records after the first.
func (w *world) names() (text string) {
	_, records, _ := w.state()
	for _, u := range records[1:] {
		c := new(pb.Change)
		testkit.Check(proto.Unmarshal(u.Value, c))
		text += c.Name
	}
	return text
}

func TestEachDecisionSeesThoseBeforeIt(t *testing.T) {
	inWorld(t, func(w *world) {
		p, seen := w.live(w.TempDir(), options("1", 0)), ""
		all := callers(6, func(i int) decideFunc {
			return func(v tf.TallyView) ([]*pb.Change, error) {
				total := w.total(v, "a")
				seen += fmt.Sprint(total, testkit.Value(v.Counter.Count(w.ctx, tf.CounterByGroup("g"))), testkit.Value(v.Counter.CountByTotal(w.ctx, 1)), ", ")
				switch {
				case total == 3:
					return nil, errFault
				case i == 2:
					return []*pb.Change{{Group: "g", Name: "a", Merge: true}}, nil
				}
				return []*pb.Change{change("a"), change(fmt.Sprint("b", i))}[:2-i/3], nil
			}
		})
		all[1].f = always(&pb.Change{Group: "g", Name: "a", Delta: 50, Refuse: true})
		if n := w.together(p, nil, all...); n != 1 || seen != "0 0 0, 1 2 2, 2 1 0, 3 1 0, 3 1 0, " {
			w.Errorf("%d appends; the decisions saw %s", n, seen)
		}
		for i, want := range []runtime.Seq{3, 4, 5, 6, 0, 0} {
			if c := all[i]; c.end != want || (c.err == errFault) != (i > 3) || errors.As(c.err, new(*runtime.AppendedError)) != (i == 1) {
				w.Errorf("call %d: %d, %v", i, c.end, c.err)
			}
		}
		w.verify(p, "1")
	})
}

func TestFailureOfOneDecisionIsItsOwn(t *testing.T) {
	inWorld(t, func(w *world) {
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			err := applyOf("1")(tx, r)
			switch r.Value.Name {
			case "fails":
				return errFault
			case "panics":
				panic(errFault)
			default:
				return err
			}
		}, options("1", 0)))
		all := []*caller{
			{f: always(change("a"))}, {f: always(change("a"), change("fails"))}, {f: always(change("panics"))},
			{f: func(tf.TallyView) ([]*pb.Change, error) { panic("in f") }},
			{f: func(v tf.TallyView) ([]*pb.Change, error) {
				return []*pb.Change{change(fmt.Sprint(w.total(v, "a")))}, nil
			}},
		}
		w.together(p, nil, all...)
		failed, _ := errors.AsType[*runtime.ApplyError](all[1].err)
		panicked, _ := errors.AsType[*runtime.ApplyError](all[2].err)
		if failed == nil || failed.Err != errFault || panicked == nil || !panicked.Panicked || all[3].panicked != "in f" || w.names() != "a1" {
			w.Errorf("records %q; results %v, %.100v, %v", w.names(), all[1].err, all[2].err, all[3].panicked)
		}
		if _, err := p.Decide(w.ctx, always(change("fails"))); !errors.Is(err, errFault) || !strings.Contains(runtime.Hint(err), "not appended") || w.tail() != 3 {
			w.Errorf("alone: %v", err)
		}
		w.verify(p, "1")
	})
}

// A record may fail only on rows that are stale.
func TestTrialIsOnCurrentRows(t *testing.T) {
	inWorld(t, func(w *world) {
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			if _, ok, _ := tx.Counter.Get(tf.CounterKey{Group: "g", Name: "a"}); !ok && r.Value.Name != "a" {
				return errFault
			}
			return applyOf("1")(tx, r)
		}, options("1", 0)))
		add := sync.OnceFunc(func() { w.add(change("a")) })
		if end, err := p.Decide(w.ctx, func(tf.TallyView) ([]*pb.Change, error) { add(); return []*pb.Change{change("b")}, nil }); end != 2 || err != nil {
			w.Errorf("Decide = %d, %v", end, err)
		}
	})
}

func TestDeclineOnRecordsThatFailIsMadeAgain(t *testing.T) {
	for _, answer := range []protocol.DecideAnswer{protocol.DecideRefused, protocol.DecideMissed} {
		inWorld(t, func(w *world) {
			p := w.live(w.TempDir(), options("1", 0))
			all := callers(2, func(i int) decideFunc {
				return func(v tf.TallyView) ([]*pb.Change, error) {
					if w.total(v, "a") > 0 || i == 0 && w.total(v, "other") > 0 {
						return nil, errFault
					}
					return []*pb.Change{change("a")}, nil
				}
			})
			w.together(p, func(attempt int, land landFunc) protocol.DecideAnswer {
				if attempt > 1 {
					return land()
				}
				w.add(change("other"))
				return answer
			}, all...)
			if all[0].err == nil || all[1].err != nil || w.names() != "othera" {
				w.Errorf("answer %d: records %q; results %v, %v", answer, w.names(), all[0].err, all[1].err)
			}
		})
	}
}

func TestBatchesStayWithinLimits(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.live(w.TempDir(), options("1", 0))
		all := callers(5, func(int) decideFunc { return always(slices.Repeat([]*pb.Change{change("a")}, 400)...) })
		if n := w.together(p, nil, all...); n != 3 || w.tail() != 2001 {
			w.Errorf("%d appends, tail %d", n, w.tail())
		}
		all = callers(3, func(int) decideFunc { return always(change("b")) })
		w.together(p, func(attempt int, land landFunc) protocol.DecideAnswer {
			if attempt%2 == 1 { // the shared batch, and the second decision
				return protocol.DecideRefused
			}
			return land()
		}, all...)
		if all[0].err != nil || all[1].err == nil || all[2].err != nil || w.tail() != 2004 {
			w.Errorf("after a refusal: %v, %v, %v", all[0].err, all[1].err, all[2].err)
		}
	})
}

func TestLargeEffectsAreNotShared(t *testing.T) {
	inWorld(t, func(w *world) {
		o := options("1", 0)
		o.CacheBytes = 8000
		p := w.live(w.TempDir(), o)
		all := callers(3, func(i int) decideFunc { return always(change(strings.Repeat(fmt.Sprint(i), 1000))) })
		if n := w.together(p, nil, all...); n != 3 || w.tail() != 4 {
			w.Errorf("%d appends, tail %d", n, w.tail())
		}
	})
}

func TestCallerLeavesASharedBatch(t *testing.T) {
	for answer, want := range map[protocol.DecideAnswer]string{protocol.DecideUnavailable: "b", protocol.DecideUnknown: "ab"} {
		inWorld(t, func(w *world) {
			p, began := w.live(w.TempDir(), options("1", 0)), time.Now()
			a, b := &caller{f: always(change("a")), timeout: time.Minute}, &caller{f: always(change("b"))}
			w.together(p, func(_ int, land landFunc) protocol.DecideAnswer {
				if time.Since(began) < 2*time.Minute {
					return answer
				}
				return land()
			}, a, b)
			if !errors.Is(a.err, context.Canceled) || errors.Is(a.err, runtime.ErrOutcomeUnknown) != (want == "ab") || b.err != nil || w.names() != want {
				w.Errorf("answer %d: records %q; results %v, %v", answer, w.names(), a.err, b.err)
			}
		})
	}
}

func TestSlowDecisionDoesNotHoldThoseBeforeIt(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.live(w.TempDir(), options("1", 0))
		quick := &caller{f: always(change("a")), timeout: time.Second}
		slow := &caller{f: func(v tf.TallyView) ([]*pb.Change, error) {
			time.Sleep(time.Minute)
			return []*pb.Change{change(fmt.Sprint(w.total(v, "a")))}, nil
		}}
		w.together(p, nil, quick, slow)
		if quick.err != nil || slow.err != nil || w.names() != "a1" {
			w.Errorf("records %q; results %v, %v", w.names(), quick.err, slow.err)
		}
	})
}

// The server sets a record's time. A decision must not be made on a guess of it, and others must still share a batch.
func TestRowsThatDependOnTheTime(t *testing.T) {
	inWorld(t, func(w *world) {
		p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
			return tx.Counter.Put(&pb.Counter{Group: r.Value.Group, Name: r.Value.Name, Total: r.Time.UnixMilli()})
		}, options("1", 0)))
		var saw int64
		reader := &caller{f: func(v tf.TallyView) ([]*pb.Change, error) {
			saw = w.total(v, "a")
			return []*pb.Change{change("c")}, nil
		}}
		unrelated := &caller{f: func(v tf.TallyView) ([]*pb.Change, error) {
			return []*pb.Change{change(fmt.Sprint(w.total(v, "b")))}, nil
		}}
		if n := w.together(p, nil, &caller{f: always(change("a"))}, unrelated, reader); n != 2 || saw != w.total(p.TallyView, "a") || w.names() != "a0c" {
			w.Errorf("%d appends of %q; decided on time %d, which is %d", n, w.names(), saw, w.total(p.TallyView, "a"))
		}
	})
}

// An outage holds a batch up until a time at which it was not tried.
func TestBatchIsTriedAgainAfterAnOutage(t *testing.T) {
	for name, happyHour := range map[string]error{"other rows": nil, "an error": errFault} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				opens := time.Now().Add(5 * time.Minute)
				p := testkit.Value(w.project(w.open(w.TempDir()), func(tx *tf.TallyTx, r tf.TallyRecord) error {
					row := &pb.Counter{Group: r.Value.Group, Name: r.Value.Name, Total: 10}
					if r.Value.Name == "a" && r.Time.After(opens) && r.Time.Before(opens.Add(time.Hour)) {
						row.Total = 5
						return errors.Join(happyHour, tx.Counter.Put(row))
					}
					return tx.Counter.Put(row)
				}, options("1", 0)))
				var saw int64
				reader := &caller{f: func(v tf.TallyView) ([]*pb.Change, error) {
					saw = w.total(v, "a")
					return []*pb.Change{change("b")}, nil
				}}
				w.together(p, func(_ int, land landFunc) protocol.DecideAnswer {
					if time.Since(opens) < 5*time.Minute {
						return protocol.DecideUnavailable
					}
					w.clock = time.Now().UnixNano()
					return land()
				}, &caller{f: always(change("a"))}, reader)
				if is := w.total(p.TallyView, "a"); saw != is || reader.err != nil || p.Err() != nil {
					w.Errorf("decided on %d, which is %d; the projection: %v", saw, is, p.Err())
				}
			})
		})
	}
}

func TestDecisionDoesNotWaitForRecordsThatWereLost(t *testing.T) {
	inWorld(t, func(w *world) {
		replace, o := w.replaceable(), options("1", 0)
		o.Repair.AdoptNewLog = true
		w.fill(1, 20)
		p := w.live(w.TempDir(), o)
		w.answer = func(landFunc) protocol.DecideAnswer {
			w.answer = nil
			replace(2)
			return protocol.DecideAppended
		}
		if _, err := p.Decide(w.ctx, always(change("a"))); !errors.Is(err, runtime.ErrLogReplaced) {
			w.Errorf("Decide: %v", err)
		}
		testkit.Value(p.Decide(w.ctx, always(change("b"))))
	})
}

// declined is the error of a decision that saw the given number of records.
type declined uint64

func (d declined) Error() string { return fmt.Sprint("declined at ", uint64(d)) }

// TestSharedDecisionsAreLinearizable has callers on two nodes decide through a link that loses and delays appends, and give
// up at random. Each record holds the number of rows that its decision saw, which must be its own number.
func TestSharedDecisionsAreLinearizable(t *testing.T) {
	for seed := range testkit.Seeds(t, 12) {
		inWorld(t, func(w *world) {
			var mu sync.Mutex
			r := rand.New(rand.NewPCG(seed, 0))
			random := func(n int) int { mu.Lock(); defer mu.Unlock(); return r.IntN(n) }
			var appends atomic.Uint64
			w.answer = func(land landFunc) protocol.DecideAnswer { appends.Add(1); return badLink(random, land) }
			var results sync.Map
			var wg sync.WaitGroup
			nodes := []*tf.TallyProjection{w.live(w.TempDir(), options("1", 0)), w.live(w.TempDir(), options("1", 0))} // live needs a quiet stream
			for node, p := range nodes {
				for c := range 8 {
					wg.Go(func() {
						for i := range 15 {
							name := fmt.Sprint(node, "-", c, "-", i)
							results.Store(name, w.countAndAppend(p, name, random))
						}
					})
				}
			}
			wg.Wait()
			time.Sleep(time.Minute) // for late attempts
			_, records, _ := w.state()
			for i, u := range records {
				c := new(pb.Change)
				testkit.Check(proto.Unmarshal(u.Value, c))
				result, _ := results.LoadAndDelete(c.Name)
				if got, ok := result.(*caller); !ok || c.Delta != int64(i) || got.end != runtime.Seq(i+1) && !errors.Is(got.err, runtime.ErrOutcomeUnknown) {
					w.Fatalf("seed %d: record %d is %v, and its call returned %+v", seed, i, c, result)
				}
			}
			for name, result := range results.Range {
				if c := result.(*caller); c.err == nil || c.end > 0 {
					w.Errorf("seed %d: %s is not in the stream: %+v", seed, name, c)
				}
			}
			if len(records) < 50 {
				w.Errorf("seed %d: only %d records after %d appends", seed, len(records), appends.Load())
			}
		})
	}
}

func badLink(random func(int) int, land landFunc) protocol.DecideAnswer {
	time.Sleep(time.Duration(random(5)) * time.Millisecond)
	switch random(14) {
	case 0:
		land()
	case 1:
		time.AfterFunc(time.Duration(random(30))*time.Millisecond, func() { land() })
	case 2:
	case 3:
		return protocol.DecideUnavailable
	case 4:
		return protocol.DecideRefused
	default:
		return land()
	}
	return protocol.DecideUnknown
}

func (w *world) countAndAppend(p *tf.TallyProjection, name string, random func(int) int) *caller {
	ctx, cancel := context.WithTimeout(w.ctx, time.Duration(1+random(150))*time.Millisecond)
	defer cancel()
	c, before, declines := new(caller), w.tail(), random(4) == 0
	c.end, c.err = p.Decide(ctx, func(v tf.TallyView) ([]*pb.Change, error) {
		n := testkit.Value(v.Counter.Count(w.ctx, tf.CounterAll()))
		if declines {
			return nil, declined(n)
		}
		return []*pb.Change{{Group: "g", Name: name, Delta: int64(n)}}, nil
	})
	if n, ok := c.err.(declined); ok && (uint64(n) < before || uint64(n) > w.tail()) {
		w.Errorf("%s %v, while the tail went from %d to %d", name, n, before, w.tail())
	}
	return c
}
