package natskv_test

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	notReady  = `{"error":{"code":503,"err_code":10163,"description":"expected last sequence per subject temporarily unavailable"}}`
	constant  = `{"error":{"code":400,"err_code":10164,"description":"wrong last sequence"}}`
	wrongLast = `{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 99"}}`
)

func TestWrongSequenceErrors(t *testing.T) {
	t.Parallel()
	r := newRig(t, natskv.BucketConfig{})
	first := kv.Revision(r.put(t, "k", "v"))
	open := func(t *testing.T, answers ...answer) (*natskv.Bucket, *proxy) {
		p := newProxy(t, r)
		b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
		if err != nil {
			t.Fatal(err)
		}
		p.then(answers...)
		return b, p
	}
	last := first
	t.Run("NothingStoredIsTriedAgain", func(t *testing.T) {
		b, p := open(t, answer{subject: "$KV.", reply: notReady}, answer{subject: "$KV.", reply: constant}, answer{subject: "$KV.", reply: notReady})
		v, err := b.Update(testkit.Context(t), "k", nil, last, kv.PutOptions{})
		if err != nil || p.count("$KV.") != 4 || p.count("MSG.GET") != 2 { // from the second on, the key may be hot
			t.Fatalf("%v, %v after %d writes and %d reads", v, err, p.count("$KV."), p.count("MSG.GET"))
		}
		last = v
	})
	t.Run("ARevisionThatDidNotMoveIsNoConflict", func(t *testing.T) {
		b, p := open(t, answer{subject: "$KV.", reply: wrongLast})
		v, err := b.Update(testkit.Context(t), "k", nil, last, kv.PutOptions{})
		if err != nil || p.count("MSG.GET") != 1 {
			t.Fatalf("%v, %v after %d reads", v, err, p.count("MSG.GET"))
		}
		last = v
	})
	t.Run("AConflictShowsTheTrueRevision", func(t *testing.T) {
		b, _ := open(t, answer{subject: "$KV.", reply: notReady, before: func() { last = kv.Revision(r.put(t, "k", "moved")) }})
		var conflict *kv.ConflictError
		if _, err := b.Delete(testkit.Context(t), "k", kv.DeleteOptions{At: kv.Revision(last.Seq())}); !errors.As(err, &conflict) || conflict.Current != last {
			t.Fatalf("%v, last %v", err, last)
		}
	})
	t.Run("TheAttemptsAreBounded", func(t *testing.T) {
		var always []answer
		for range 100 {
			always = append(always, answer{subject: "$KV.", reply: notReady})
		}
		b, p := open(t, always...)
		_, err := b.Create(testkit.Context(t), "new", nil, kv.PutOptions{})
		var api *natskv.APIError
		if !errors.As(err, &api) || api.ErrCode != 10163 || errors.Is(err, kv.ErrConflict) || errors.Is(err, kv.ErrOutcomeUnknown) || p.count("$KV.") > 20 {
			t.Fatalf("%v after %d attempts", err, p.count("$KV."))
		}
	})
}

func TestSilenceIsAnUnknownOutcome(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{})
		p := newProxy(t, r, answer{subject: "$KV.", forward: true})
		_, err := viaProxy(t, p, time.Minute).Put(testkit.Context(t), "silent", nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrOutcomeUnknown)
		if p.count("$KV.") != 1 {
			t.Fatalf("sent %d times", p.count("$KV."))
		}
		if _, err := r.bucket.Get(testkit.Context(t), "silent"); err != nil {
			t.Fatalf("it was stored, and reads %v", err)
		}
	})
}

func TestOneOfManyCreatesWins(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	r.put(t, "lock", "old")
	r.delete(t, "lock")
	var wg sync.WaitGroup
	var won atomic.Int32
	for range 8 {
		wg.Go(func() {
			_, err := r.bucket.Create(testkit.Context(t), "lock", nil, kv.PutOptions{})
			if err == nil {
				won.Add(1)
			} else if !errors.Is(err, kv.ErrKeyExists) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if won.Load() != 1 {
		t.Fatalf("%d creates won", won.Load())
	}
}

func TestCreateAfterEveryKindOfEnd(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{MarkerTTL: time.Minute})
		ctx := testkit.Context(t)
		ends := map[string]func(key string) error{
			"deleted": func(key string) error { _, err := r.bucket.Delete(ctx, key, kv.DeleteOptions{}); return err },
			"purged":  func(key string) error { _, err := r.bucket.Delete(ctx, key, kv.DeleteOptions{Purge: true}); return err },
			"aged": func(key string) error {
				if _, err := r.bucket.Put(ctx, key, nil, kv.PutOptions{TTL: 10 * time.Millisecond}); err != nil { // a second for the server
					return err
				}
				return testkit.Poll(ctx, func() bool { return r.agedOut(ctx, key) })
			},
		}
		for key, end := range ends {
			r.put(t, key, "v")
			if err := end(key); err != nil {
				t.Fatalf("%s: %v", key, err)
			}
			_, err := r.bucket.Get(ctx, key)
			wantErr(t, err, kv.ErrKeyNotFound)
			if _, err := r.bucket.Create(ctx, key, nil, kv.PutOptions{}); err != nil {
				t.Errorf("%s: %v", key, err)
			}
		}
	})
}

func TestWritesToAnAbsentBucketAndWithoutServer(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		r := newRig(t, natskv.BucketConfig{Timeout: time.Second})
		if err := r.js.DeleteStream(testkit.Context(t), "KV_b"); err != nil {
			t.Fatal(err)
		}
		_, err := r.bucket.Put(testkit.Context(t), "k", nil, kv.PutOptions{})
		wantErr(t, err, kv.ErrBucketNotFound)
		_, err = r.bucket.Get(testkit.Context(t), "k")
		wantErr(t, err, kv.ErrBucketNotFound)
		_, err = r.bucket.Open(testkit.Context(t), kv.OpenRequest{})
		wantErr(t, err, kv.ErrBucketNotFound)
		r.Stop()
		synctest.Wait() // the client has noticed, so it sends nothing
		_, err = r.bucket.Put(testkit.Context(t), "k", nil, kv.PutOptions{})
		wantErr(t, err, natskv.ErrNotConnected)
		if _, err = r.bucket.Open(testkit.Context(t), kv.OpenRequest{}); err == nil || errors.Is(err, kv.ErrBucketNotFound) {
			t.Fatalf("open without a server: %v", err)
		}
	})
}

func TestTooLargeAValueIsNotStored(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{MaxValueSize: 3000, MaxBytes: 4000}, natstest.Options{MaxPayload: 5000})
	if _, err := r.bucket.Put(testkit.Context(t), "first", make([]byte, 2500), kv.PutOptions{}); err != nil {
		t.Fatal(err)
	}
	for size, want := range map[int]string{6000: "max_payload: 7", 3500: "--max-value-size 4524", 2500: "the bucket is full"} {
		batch := puts("a", "k")
		batch.Ops[1].Value = make([]byte, size)
		_, alone := r.bucket.Put(testkit.Context(t), "k", batch.Ops[1].Value, kv.PutOptions{})
		_, together := r.bucket.WriteBatch(testkit.Context(t), batch)
		for _, err := range []error{alone, together} {
			var h interface{ Hint() string }
			if !errors.As(err, &h) || !strings.Contains(h.Hint(), want) || errors.Is(err, kv.ErrOutcomeUnknown) || last(t, r.bucket) != 1 {
				t.Errorf("%d bytes: %v, hint %v", size, err, h)
			}
		}
	}
}

func TestCreateOverADeletedRowDoesNotPause(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		b := newRig(t, natskv.BucketConfig{}).bucket
		testkit.Value(b.Delete(t.Context(), "a", kv.DeleteOptions{}))
		testkit.Value(b.Delete(t.Context(), "b", kv.DeleteOptions{}))
		began := time.Now()
		testkit.Value(b.Create(t.Context(), "a", nil, kv.PutOptions{}))
		batch := kv.Batch{Ops: []kv.BatchOp{{Kind: kv.BatchCreate, Key: "b"}, {Kind: kv.BatchPut, Key: "c"}}}
		testkit.Value(b.WriteBatch(t.Context(), batch))
		if paused := time.Since(began); paused > 0 {
			t.Errorf("the writes paused for %v of virtual time", paused)
		}
	})
}
