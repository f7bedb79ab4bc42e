package natskv_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

func TestACutOffMirrorDoesNotStandInForItsOrigin(t *testing.T) {
	t.Parallel()
	hub := natstest.New(t, hubOptions())
	ctx, s := testkit.Context(t), newLeafSite(t, hub, natskv.BucketConfig{})
	testkit.Value(s.hub.Put(ctx, "k", []byte("1"), kv.PutOptions{}))
	first := s.viaMirror(t)
	testkit.Eventually(t, "the mirror has the row", func() bool {
		_, err := first.Get(ctx, "k")
		return err == nil
	})
	hub.Stop()
	testkit.Eventually(t, "the link is down", func() bool {
		_, err := s.nc.Request("$JS.hub.API.STREAM.INFO.KV_b", nil, time.Second)
		return errors.Is(err, nats.ErrNoResponders)
	})

	site := testkit.Value(natskv.Bind(ctx, testkit.Value(jetstream.New(s.nc)), "b", natskv.BucketConfig{}))
	for name, call := range map[string]func() error{
		"the fence record": func() error { _, err := site.FenceRecord(ctx); return err },
		"a confirmed read": func() error { _, err := bucket.CurrentEntry(ctx, site, "k"); return err },
		"a plan's bucket":  func() error { _, err := site.Bulk().Origin(ctx); return err },
	} {
		if err := call(); !errors.Is(err, nats.ErrNoResponders) || errors.Is(err, kv.ErrKeyNotFound) {
			t.Errorf("%s: got %v, want the error of a mirror that is cut off", name, err)
		}
	}
}

func TestAMirrorStandsInForAnOriginWhoseAPIIsNotExported(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, r := testkit.Context(t), newRig(t, natskv.BucketConfig{})
		relay, err := r.nc.Subscribe("other.API.CONSUMER.>", func(m *nats.Msg) {
			_ = r.nc.PublishRequest("$JS"+m.Subject[len("other"):], m.Reply, m.Data)
		})
		testkit.Must(t, err)
		defer func() { _ = relay.Unsubscribe() }()
		testkit.Value(r.js.CreateStream(ctx, jetstream.StreamConfig{
			Name: "KV_m", MaxMsgsPerSubject: 1,
			Mirror: &jetstream.StreamSource{Name: "KV_b", External: &jetstream.ExternalStream{APIPrefix: "other.API"}},
		}))
		r.put(t, "k", "1")
		site := testkit.Value(natskv.Bind(ctx, r.js, "m", natskv.BucketConfig{}))
		testkit.Eventually(t, "the mirror has the row", func() bool {
			_, err := site.Get(ctx, "k")
			return err == nil
		})
		_, err = site.FenceRecord(ctx)
		wantErr(t, err, kv.ErrKeyNotFound)
		want := r.put(t, "new", "1")
		e, err := site.ConfirmEntry(ctx, "new", kv.Entry{}, bucket.Since(time.Now()))
		if err != nil || e.Version.Seq() != want {
			t.Errorf("a row that seemed absent was confirmed at revision %v (%v), want %d", e.Version, err, want)
		}
		// The clock is virtual, so a read that waits for the origin's next heartbeat always misses this deadline.
		for range 3 {
			e, err := bucket.CurrentEntry(testkit.Within(t, 50*time.Millisecond), site, "k")
			if err != nil || string(e.Value) != "1" {
				t.Errorf("a confirmed read returned %q (%v), want 1", e.Value, err)
			}
		}
	})
}

// When its link is back, a mirror reports its old lag until the first message arrives.
func TestAMirrorDoesNotStandInAtItsFirstContactAfterACut(t *testing.T) {
	natstest.Virtual(t, func(t *testing.T) {
		ctx, r := testkit.Context(t), newRig(t, natskv.BucketConfig{})
		origin := &jetstream.StreamSource{Name: "KV_b", External: &jetstream.ExternalStream{APIPrefix: "other.API"}}
		report := func(active time.Duration) answer {
			return editedInfo(t, r, func(i *jetstream.StreamInfo) {
				i.Config.Mirror, i.Mirror = origin, &jetstream.StreamSourceInfo{Name: "KV_b", Active: active}
			})
		}
		cut, contact := report(time.Minute), report(0)
		p := newProxy(t, r, cut, cut, contact, contact, cut)
		site := testkit.Value(natskv.Bind(ctx, p.js, "b", natskv.BucketConfig{}))
		for _, when := range []string{"during the cut", "after a short contact"} {
			if _, err := site.Origin(ctx); !errors.Is(err, nats.ErrNoResponders) {
				t.Errorf("%s: got %v, want the error of a mirror that is cut off", when, err)
			}
		}
		p.then(slices.Repeat([]answer{contact}, 20)...)
		_, err := site.Origin(ctx)
		wantErr(t, err, nil)
	})
}
