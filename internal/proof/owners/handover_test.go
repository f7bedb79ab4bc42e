package owners

import (
	"context"
	"errors"
	"path/filepath"
	goruntime "runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	ownedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/owned/v1/ownedv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store/logstore"
)

// handover bounds the sleeps of an orderly handover, on a bubble's clock.
const handover = 50 * time.Millisecond

// eachElection runs f for Lead and for Elect.
func eachElection(t *testing.T, what string, f func(t *testing.T, l *kvtest.Log, name string)) {
	for call, name := range map[string]string{"Lead": "", "Elect": "job"} {
		t.Run(call+" "+what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(t, newLog("control"), name) })
		})
	}
}

// startHooked starts a node of the bucket "control" with an Apply hook.
func startHooked(t *testing.T, l *kvtest.Log, hook func(context.Context) error) *node {
	n := &node{t: t, faults: new(faults)}
	n.bucket = link{l, n.faults}
	o := runtime.Options{KeepRetrying: true, Logger: testkit.Logger(t, "the node")}
	builder := runtime.NewBuilder(n.bucket, testkit.Value(logstore.Open(filepath.Join(t.TempDir(), "fold"), logstore.Options{})), o)
	apply := func(ctx context.Context, _ []runtime.Event[ownedv1fold.PolicyKey, *ownedv1.Policy]) error {
		return hook(ctx)
	}
	n.policy = testkit.Value(ownedv1fold.RegisterPolicy(builder, runtime.WithHooks(runtime.Hooks[ownedv1fold.PolicyKey, *ownedv1.Policy]{Apply: apply})))
	n.Fold = testkit.Value(builder.Start(t.Context()))
	t.Cleanup(func() { testkit.Must(t, n.Close()) })
	return n
}

func TestTermLastsUntilTheWorkReturns(t *testing.T) {
	for how, takes := range map[string]time.Duration{"canceled": time.Minute, "closed": 7 * time.Second} {
		eachElection(t, how, func(t *testing.T, l *kvtest.Log, name string) {
			a, wrote := startNode(t, l), make(chan error, 1)
			old := a.contend(name, time.Second, func(ctx context.Context, as runtime.WriterOption) {
				<-ctx.Done()
				time.Sleep(takes)
				wrote <- a.write(as)
			})
			old.wantWin(time.Second)
			next := startNode(t, l).contend(name, ttl, nil)
			want := context.Canceled
			if how == "closed" {
				want = runtime.ErrStopped
				go a.Close()
			} else {
				old.stop()
			}
			next.wantNoWin(takes - time.Millisecond)
			next.wantWin(handover)
			testkit.Must(t, testkit.Receive(t, "the write returns", wrote))
			if err := testkit.Receive(t, "the call ends", old.ended); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestCloseLeavesWorkThatHangs(t *testing.T) {
	eachElection(t, "hangs", func(t *testing.T, l *kvtest.Log, name string) {
		a := startNode(t, l)
		a.contend(name, ttl, func(context.Context, runtime.WriterOption) { <-t.Context().Done() }).wantWin(time.Second)
		next, began := startNode(t, l).contend(name, ttl, nil), time.Now()
		testkit.Must(t, a.Close())
		if took := time.Since(began); took > runtime.DefaultShutdownTimeout {
			t.Errorf("Close took %v", took)
		}
		next.wantNoWin(ttl / 2)
		next.wantWin(ttl)
	})
}

func TestWorkThatLeavesResigns(t *testing.T) {
	for how, leave := range map[string]func(){"panics": func() { panic("a bug") }, "exits": goruntime.Goexit} {
		eachElection(t, how, func(t *testing.T, l *kvtest.Log, name string) {
			startNode(t, l).contend(name, longTTL, func(context.Context, runtime.WriterOption) {
				time.Sleep(time.Second)
				leave()
			}).wantWin(time.Second)
			startNode(t, l).contend(name, longTTL, nil).wantWin(time.Second + handover)
		})
	}
}

func TestCanceledClaimIsWithdrawn(t *testing.T) {
	eachElection(t, "canceled", func(t *testing.T, l *kvtest.Log, name string) {
		a := startNode(t, l)
		release := a.hold(func(op, _ string) bool { return op == "claim" || op == "update" })
		canceled := a.contend(name, ttl, nil)
		synctest.Wait()
		canceled.stop()
		release()
		_ = testkit.Receive(t, "the call ends", canceled.ended)
		startNode(t, l).contend(name, ttl, nil).wantWin(time.Second)
	})
}

func TestNodeThatCannotApplyDoesNotLead(t *testing.T) {
	for _, how := range []string{"fails", "blocks"} {
		eachElection(t, how, func(t *testing.T, l *kvtest.Log, name string) {
			broken, mend := context.WithCancel(t.Context())
			defer mend()
			a := startHooked(t, l, func(context.Context) error {
				if how == "fails" && broken.Err() == nil {
					return errors.New("a local service is down")
				}
				<-broken.Done()
				return nil
			})
			stuck := a.contend(name, ttl, func(_ context.Context, as runtime.WriterOption) {
				_ = a.write(as) // without it, the leader would not step down
			})
			stuck.wantWin(time.Second)
			healthy := startNode(t, l).contend(name, ttl, nil)
			healthy.wantNoWin(ttl - time.Second)
			healthy.wantWin(3 * time.Second)
			healthy.stop()
			_ = testkit.Receive(t, "the call ends", healthy.ended)
			beats := heartbeatsOf(t, l).Bounds().Last
			stuck.wantNoWin(6 * ttl)
			if heartbeatsOf(t, l).Bounds().Last != beats {
				t.Error("the node has made a claim")
			}
			mend()
			stuck.wantWin(time.Minute)
		})
	}
}

// watchedBucket is a bucket whose heartbeats report a number of consumers.
type watchedBucket struct {
	fullBucket
	consumers int
}

func (b watchedBucket) Heartbeats(ctx context.Context, create bool) (kv.Bucket, error) {
	beats, err := b.fullBucket.Heartbeats(ctx, create)
	if err != nil {
		return nil, err
	}
	return watchedBucket{beats.(fullBucket), b.consumers}, nil
}

func (b watchedBucket) Info(ctx context.Context) (kv.LogInfo, error) {
	info, err := b.fullBucket.Info(ctx)
	info.Consumers = b.consumers
	return info, err
}

func TestFewOfManyCandidatesClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const candidates = 300
		n := startNode(t, watchedBucket{newLog("control"), candidates})
		term := testkit.Value(n.Campaign(t.Context(), longTTL))
		var claims, winners atomic.Int32
		n.before.Store(new(func(op, _ string) {
			if op == "claim" {
				claims.Add(1)
				time.Sleep(35 * time.Millisecond)
			}
		}))
		for range candidates {
			n.contend("", longTTL, func(context.Context, runtime.WriterOption) { winners.Add(1) })
		}
		time.Sleep(time.Second)
		term.Resign()
		time.Sleep(time.Second)
		if claims.Load() > 15 || winners.Load() != 1 {
			t.Errorf("%d claims and %d winners", claims.Load(), winners.Load())
		}
	})
}

// The candidate finds an orderly resignation, but the rewind has lost a later term, whose fence had the revision of the new one.
func TestWinnerWaitsAfterARewindToAResignation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLog("control")
		a := startNode(t, l, adopts)
		first := testkit.Value(a.Campaign(t.Context(), ttl))
		first.Resign()
		backup := l.Bounds().Last
		lost := ownedv1fold.NewPolicyWriter(a.bucket, testkit.Value(a.Campaign(t.Context(), ttl)))
		time.Sleep(time.Second)
		testkit.Value(lost.Put(t.Context(), &ownedv1.Policy{Id: "p"}))
		l.Rewind(backup)
		testkit.Value(heartbeatsOf(t, l).Put(t.Context(), "leader", []byte(first.Token()+" ended"), kv.PutOptions{}))
		wantWin(t, startNode(t, l).campaign(), time.Second)
		_, err := lost.Put(t.Context(), &ownedv1.Policy{Id: "p"})
		wantFencedOut(t, err)
	})
}
