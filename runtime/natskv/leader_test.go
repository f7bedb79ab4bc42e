package natskv_test

import (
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
