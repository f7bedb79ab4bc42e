package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// The command warns on exactly those servers that change the creation time.
func TestServersEditThatStopsNodesNeedsYes(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := natstest.NewProcess(t, v, "")
		d := newDesk(t, p.URL())
		d.expect(0, "create edge --batches=false --with fleet")
		created := d.info("KV_edge").Created
		restart := func() {
			testkit.Must(t, p.Restart(v))
			d = newDesk(t, p.URL())
		}
		restart()
		hasBug := jsapi.Before(string(v), 14, 6)
		if hasBug {
			if v.AtLeast(12) {
				_, err := natskv.Bind(testkit.Context(t), d.js, "edge", natskv.BucketConfig{TurnOnAtomicPublish: true})
				if !errors.Is(err, kv.ErrUnsupported) || !strings.Contains(err.Error(), "creation time") {
					t.Errorf("TurnOnAtomicPublish: got %v, want a refusal that names the creation time", err)
				}
			}
			d.expect(1, "check edge --fix --max-bytes 5MB", "creation time", "--fix --yes --max-bytes 5MB")
			restart()
			if now := d.info("KV_edge").Created; !now.Equal(created) {
				t.Fatalf("after the refusals the creation time is %v, want %v", now, created)
			}
			d.expect(0, "check edge --fix --yes --max-bytes 5MB", "fixed:", "adopt-log")
		} else if out := d.expect(0, "check edge --fix --max-bytes 5MB"); strings.Contains(out, "creation time") {
			t.Errorf("got a needless warning: %s", out)
		}
		restart()
		if changed := !d.info("KV_edge").Created.Equal(created); changed != hasBug {
			t.Errorf("the creation time has changed: got %v, want %v", changed, hasBug)
		}
	})
}

func TestServersEditInAClusterKeepsTheCreationTime(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		c := natstest.NewProcesses(t, v, 3, "")
		d := newDesk(t, c.URL())
		d.expect(0, "create edge --replicas 3 --with none")
		created := d.info("KV_edge").Created
		restart := func() {
			testkit.Must(t, c.RestartAll(v, "KV_edge"))
			d = newDesk(t, c.URL())
		}
		restart()
		d.expect(0, "check edge --fix --max-bytes 5MB", "fixed:")
		restart()
		if now := d.info("KV_edge").Created; !now.Equal(created) {
			t.Errorf("the creation time is %v, want %v", now, created)
		}
	})
}

func TestBatchesWaitForTheLastServerOfAnUpgrade(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	c := natstest.NewProcesses(t, natstest.V211, 3, "")
	for _, p := range c[:2] {
		testkit.Must(t, p.Restart(natstest.Newest))
		testkit.Must(t, c.Wait())
	}
	d := newDesk(t, c[0].URL())
	d.expect(1, "create edge --replicas 3 --batches --with none", "a server of the cluster", "has no batches")
	d.expect(0, "create edge --replicas 3 --with none")
	d.expect(1, "check edge --fix --batches", "a server of the cluster", "upgrade every server")
	if d.info("KV_edge").Config.AllowAtomicPublish {
		t.Error("the bucket allows batches, which one of its servers lacks")
	}
}

func TestBucketCheckReportsTheAccountsLimitOfConsumers(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const users = "users: [{user: admin, password: p}, {user: owner, password: p}]"
	p := natstest.NewProcess(t, natstest.Newest, "accounts {APP {jetstream {max_consumers: 2}, "+users+"}}")
	d := newDesk(t, p.URL())
	d.expect(0, "create edge --with none")
	for i := range 2 {
		d.expect(0, "check edge", "No problems")
		config := jetstream.ConsumerConfig{Durable: fmt.Sprint("c", i)}
		_, err := d.js.CreateConsumer(testkit.Context(t), "KV_edge", config)
		testkit.Must(t, err)
	}
	d.expect(1, "check edge", "2 of the 2 consumers that the account allows", "max_consumers")
}
