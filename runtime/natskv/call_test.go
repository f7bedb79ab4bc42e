package natskv_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestAnIDCountsOnlyWithinTheDuplicateWindow(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		const maxAge = 10 * time.Second
		s := newSplit(t, newRig(t, natskv.BucketConfig{History: 64, MaxAge: maxAge}), oneKilled)
		notLeader := answer{subject: "$KV.b.", reply: `{"error":{"code":503,"description":"not leader"}}`,
			forward: true}
		s.proxy.then(notLeader)
		v, err := s.writer.Put(testkit.Context(t), "soon", []byte("once"), kv.PutOptions{})
		s.wantStoredAt(t, v, err, "soon", "once")
		s.wantHistory(t, "soon", "once")

		notLeader.after = func() { time.Sleep(2 * maxAge) }
		s.proxy.then(notLeader)
		_, err = s.writer.Put(testkit.Context(t), "late", []byte("once"), kv.PutOptions{})
		wantOnlyUnknown(t, err)
		s.wantHistory(t, "late") // the first has aged out
	})
}

func TestALostRaceIsAConflictAfterTheCallersDeadline(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newSplit(t, newRig(t, natskv.BucketConfig{}), oneKilled)
		s.put(t, "lock", "rival")
		ctx, cancel := context.WithTimeout(testkit.Context(t), time.Second)
		defer cancel()
		s.proxy.delay("MSG.GET", func() { <-ctx.Done() })
		_, err := s.writer.Create(ctx, "lock", nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrKeyExists)
	})
}

func TestCallersShareTheProofOfTheirReads(t *testing.T) {
	for name, followers := range map[string]string{"stopped": oneStopped, "killed": oneKilled} {
		t.Run(name, func(t *testing.T) {
			natstest.Virtual(t, func(t *testing.T) {
				s := newSplit(t, newRig(t, natskv.BucketConfig{}), followers)
				before := s.put(t, "k", "1")
				read := testkit.Value(s.writer.Entry(testkit.Context(t), "k"))
				slow := func() { time.Sleep(time.Millisecond) }
				s.proxy.then(slices.Repeat([]answer{{subject: "_fold.check", before: slow, pass: true}}, 64)...)
				var wg sync.WaitGroup
				for range 64 {
					wg.Go(func() {
						e, err := s.writer.ConfirmEntry(testkit.Context(t), "k", read, bucket.Since(time.Now()))
						if err != nil || e.Version != read.Version {
							t.Errorf("confirmed %v (%v), want %v", e.Version, err, read.Version)
						}
					})
				}
				wg.Wait()
				if markers := last(t, s.bucket) - before; markers != 2 {
					t.Errorf("64 callers have stored %d markers, want one for the first and one for the others",
						markers)
				}
			})
		})
	}
}

func TestACallerWithAnOlderReadGetsTheRowOfASharedProof(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, s := testkit.Context(t), newSplit(t, newRig(t, natskv.BucketConfig{}), oneKilled)
		s.put(t, "k", "old")
		old := testkit.Value(s.writer.Entry(ctx, "k"))
		s.put(t, "k", "new")
		current := testkit.Value(s.writer.Entry(ctx, "k"))
		slow := func() { time.Sleep(time.Millisecond) }
		s.proxy.then(slices.Repeat([]answer{{subject: "_fold.check", before: slow, pass: true}}, 64)...)
		var wg sync.WaitGroup
		for _, read := range slices.Repeat([]kv.Entry{current, current, old}, 20) {
			wg.Go(func() {
				e, err := s.writer.ConfirmEntry(ctx, "k", read, bucket.Since(time.Now()))
				if err != nil || e.Key != "k" || string(e.Value) != "new" {
					t.Errorf("confirmed %q = %q (%v), want k = new", e.Key, e.Value, err)
				}
			})
		}
		wg.Wait()
	})
}

func TestAReplicaThatHasJustAnsweredIsNotSilent(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		s := newSplit(t, newRig(t, natskv.BucketConfig{}), bothFollow)
		s.proxy.claimsReplicas.Store(new(`[{"name":"a","current":true,"active":1},{"name":"b","lag":3,"active":0}]`))
		s.proxy.delay("STREAM.INFO", func() {})
		s.proxy.delay("STREAM.INFO", func() { s.proxy.claimsReplicas.Store(new(bothFollow)) })
		testkit.Value(s.writer.Info(testkit.Context(t)))
		if s.writer.Bulk().MayHaveTwoLeaders() {
			t.Error("a replica that lags counts as silent")
		}
	})
}

func TestAPlainPutHasAnIDOnlyWhileAReplicaIsSilent(t *testing.T) {
	for followers, want := range map[string]bool{bothFollow: false, oneKilled: true} {
		natstest.Virtual(t, func(t *testing.T) {
			ctx, s := testkit.Context(t), newSplit(t, newRig(t, natskv.BucketConfig{}), followers)
			v := testkit.Value(s.writer.Put(ctx, "k", []byte("1"), kv.PutOptions{}))
			msg := testkit.Value(testkit.Value(s.js.Stream(ctx, "KV_b")).GetMsg(ctx, v.Seq()))
			if got := msg.Header.Get("Nats-Msg-Id") != ""; got != want {
				t.Errorf("with the followers %s the row has the headers %v, want an ID: %v", followers, msg.Header,
					want)
			}
		})
	}
}
