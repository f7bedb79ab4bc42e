package natskv_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// replicatedOn creates bucket b on three servers.
func replicatedOn(t *testing.T, v natstest.Version) (leader *natstest.Process, followers natstest.Processes) {
	t.Helper()
	c := natstest.NewProcesses(t, v, 3, "")
	rigOn(t, natskv.ConnectOptions{URL: c.URL()}, natskv.BucketConfig{Replicas: 3}).put(t, "first", "1")
	leader, err := c.Leader("KV_b")
	wantErr(t, err, nil)
	return leader, slices.DeleteFunc(c, func(p *natstest.Process) bool { return p == leader })
}

func TestServersWriteThroughAnElection(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		leader, followers := replicatedOn(t, v)
		// With other servers to try, a long election makes one write reconnect, which leaves the other's outcome unknown.
		stay := natskv.ConnectOptions{URL: followers[0].URL(), Extra: []nats.Option{nats.IgnoreDiscoveredServers()}}
		r := rigOn(t, stay, natskv.BucketConfig{Timeout: 2 * time.Minute})
		leader.Kill()
		followers[1].Stop()
		testkit.Eventually(t, "the last server has noticed", func() bool {
			// Real time: no write can succeed, so each try times out.
			_, err := r.bucket.Put(testkit.Within(t, 500*time.Millisecond), "early", nil, kv.PutOptions{})
			if errors.Is(err, kv.ErrBucketNotFound) {
				t.Fatal(err)
			}
			return errors.Is(err, kv.ErrNotWritten)
		})
		var put, batch error
		var wg sync.WaitGroup
		wg.Go(func() { _, put = r.bucket.Create(t.Context(), "k", nil, kv.PutOptions{}) })
		if v.AtLeast(12) {
			wg.Go(func() { _, batch = r.bucket.WriteBatch(t.Context(), puts("a", "b")) })
		}
		// Both come back: on 2.10.27, the two followers alone can fail to elect a leader of the bucket.
		wantErr(t, errors.Join(followers[1].Restart(v), leader.Restart(v)), nil)
		wg.Wait()
		wantErr(t, errors.Join(put, batch), nil)
	})
}

// The proxy plays an old leader, whose log ends before the key was written.
func TestOldLeadersRefusalIsConfirmed(t *testing.T) {
	t.Parallel()
	c := natstest.NewCluster(t, 3)
	r := rigOn(t, natskv.ConnectOptions{URL: c.Servers[0].URL()}, natskv.BucketConfig{Replicas: 3})
	r.Server = c.Servers[0]
	r.put(t, "first", "1")
	old, err := r.nc.RequestWithContext(testkit.Context(t), "$JS.API.STREAM.INFO.KV_b", nil)
	wantErr(t, err, nil)
	p := newProxy(t, r)
	b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
	wantErr(t, err, nil)
	stale := []answer{
		{subject: "$KV.b.k", reply: wrongLast},
		{subject: "MSG.GET", reply: `{"error":{"code":404,"err_code":10037}}`},
		{subject: "STREAM.INFO", reply: string(old.Data)},
	}
	at := kv.Revision(r.put(t, "k", "1"))

	ctx, cancel := context.WithCancel(testkit.Context(t))
	p.then(append(stale, answer{subject: "_fold.check", before: cancel})...)
	_, err = b.Update(ctx, "k", nil, at, kv.PutOptions{})
	if !errors.Is(err, kv.ErrNotWritten) || errors.Is(err, kv.ErrConflict) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Fatalf("while nothing can be stored: %v", err)
	}

	p.then(append(stale, answer{subject: "_fold.check"})...) // the first proof is lost
	now, err := b.Update(testkit.Context(t), "k", nil, at, kv.PutOptions{})
	wantErr(t, err, nil)

	_, err = b.Update(testkit.Context(t), "k", nil, at, kv.PutOptions{})
	wantErr(t, err, kv.ErrConflict)
	_, err = b.Create(testkit.Context(t), "k", nil, kv.PutOptions{})
	wantErr(t, err, kv.ErrKeyExists)
	if last(t, b) != now.Seq() {
		t.Error("an ordinary conflict wrote to the log")
	}
}

func TestWritersReadAgainAfterAReconnect(t *testing.T) {
	r := newRig(t, natskv.BucketConfig{})
	r.put(t, "k", "1")
	p := newProxy(t, r)
	b, err := natskv.Bind(testkit.Context(t), p.js, "b", natskv.BucketConfig{})
	wantErr(t, err, nil)
	reconnect := answer{subject: "MSG.GET", before: func() { _ = r.nc.ForceReconnect() }}
	p.then(reconnect)
	_, err = b.FenceRecord(testkit.Context(t))
	wantErr(t, err, kv.ErrKeyNotFound)
	p.then(reconnect)
	_, err = b.Create(testkit.Context(t), "k", nil, kv.PutOptions{})
	wantErr(t, err, kv.ErrKeyExists)
}
