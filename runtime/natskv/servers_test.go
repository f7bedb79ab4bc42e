package natskv_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/kvconform"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// rigOn opens bucket b on running servers. The rig has no Server.
func rigOn(t *testing.T, o natskv.ConnectOptions, cfg natskv.BucketConfig) *rig {
	t.Helper()
	r := &rig{js: jetStreamOf(t, o)}
	r.nc, r.bucket = r.js.Conn(), r.open(t, cfg)
	return r
}

func jetStreamOf(t *testing.T, o natskv.ConnectOptions) jetstream.JetStream {
	t.Helper()
	c, err := natskv.Connect(testkit.Context(t), o)
	wantErr(t, err, nil)
	js, err := c.JetStream()
	wantErr(t, err, nil)
	t.Cleanup(js.Conn().Close)
	return js
}

func wantUnsupported(t *testing.T, err error, setting string) {
	t.Helper()
	if no, ok := errors.AsType[*kv.UnsupportedError](err); !ok || no.Setting != setting {
		t.Fatalf("error %v, want a refusal that names %s", err, setting)
	}
}

func TestServersConform(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		cfg, can := natskv.BucketConfig{}, kvconform.Capabilities{PurgeMarkers: true}
		if v.AtLeast(11) {
			cfg.MarkerTTL, can.TTL, can.AgeOut = time.Minute, true, true
		}
		kvconform.Run(t, func(t *testing.T) kvconform.Target {
			g := targetOf(rigOn(t, natskv.ConnectOptions{URL: natstest.NewProcess(t, v, "").URL()}, cfg), cfg, can)
			if !v.AtLeast(12) {
				g.Bucket = struct{ kv.Bucket }{g.Bucket} // without batches and fences
			}
			return g
		})
	})
}

func TestServersRefuseWhatTheyLack(t *testing.T) {
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		p := natstest.NewProcess(t, v, "jetstream { limits { duplicate_window: 30s } }")
		r := rigOn(t, natskv.ConnectOptions{URL: p.URL()}, natskv.BucketConfig{MessageTTL: natskv.WhereSupported})
		ctx, ttl := testkit.Context(t), kv.PutOptions{TTL: time.Hour}
		for _, c := range []struct {
			minor   int
			setting string
			do      func() (any, error)
		}{
			{11, "MessageTTL", func() (any, error) { return r.bucket.Put(ctx, "p", nil, ttl) }},
			{11, "MessageTTL", func() (any, error) { return r.bucket.Create(ctx, "c", nil, ttl) }},
			{11, "MessageTTL", func() (any, error) { return r.bucket.Update(ctx, "u", nil, kv.Version{}, ttl) }},
			{11, "MessageTTL", func() (any, error) { return natskv.Open(ctx, r.js, "m", natskv.BucketConfig{MarkerTTL: time.Hour}) }},
			{12, "AtomicPublish", func() (any, error) { return r.bucket.WriteBatch(ctx, puts("x", "y")) }},
			{12, "AtomicPublish", func() (any, error) { return r.bucket.InstallFence(ctx, "a") }},
			{12, "AtomicPublish", func() (any, error) {
				return natskv.Open(ctx, r.js, "a", natskv.BucketConfig{AtomicPublish: natskv.Required})
			}},
			{12, "AtomicPublish", func() (any, error) {
				return natskv.Open(ctx, r.js, "t", natskv.BucketConfig{TurnOnAtomicPublish: true})
			}},
		} {
			state := func() string {
				account, err := r.js.AccountInfo(ctx)
				wantErr(t, err, nil)
				return fmt.Sprint(account.Streams, " streams, revision ", last(t, r.bucket))
			}
			before := state()
			_, err := c.do()
			if v.AtLeast(c.minor) {
				wantErr(t, err, nil)
				continue
			}
			wantUnsupported(t, err, c.setting)
			if !strings.Contains(err.Error(), fmt.Sprint("nats-server 2.", c.minor)) || state() != before {
				t.Errorf("%v; from %s to %s", err, before, state())
			}
		}
	})
}
