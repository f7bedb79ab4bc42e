package natskv_test

import (
	"context"
	"errors"
	"testing"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// Once a client takes its markers for refused, it writes without claims for some seconds, and trusts stale reads.

const (
	unavailable = `{"error":{"code":503,"err_code":10008,"description":"JetStream system temporarily unavailable"}}`
	noneFollows = `[{"name":"a","active":60000000000},{"name":"b","active":60000000000}]`
)

// newClaimLog returns a bucket that has lost one replica, behind a proxy.
func newClaimLog(t *testing.T) (*split, bucket.ClaimLog) {
	t.Helper()
	s := newSplit(t, rigOn(t, natskv.ConnectOptions{URL: natstest.New(t).URL()}, natskv.BucketConfig{}), oneKilled)
	return s, s.writer.Bulk().(bucket.ClaimLog)
}

func TestMarkersGoOnAfterAnElection(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(context.Context, *natskv.Bucket) error{
		"a probe": func(ctx context.Context, b *natskv.Bucket) error {
			_, err := b.Bulk().(bucket.ClaimLog).Probe(ctx, "early")
			return err
		},
		"a reservation": func(ctx context.Context, b *natskv.Bucket) error {
			_, err := b.Bulk().(bucket.ClaimLog).Reserve(ctx, bucket.Reservation{ID: "early"})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, log := newClaimLog(t)
			// giveUp answers one request for the stream's info, and returns a context that ends at the next.
			giveUp := func(first answer) context.Context {
				ctx, cancel := context.WithCancel(testkit.Context(t))
				t.Cleanup(cancel)
				s.proxy.then(first, answer{subject: "STREAM.INFO", before: cancel})
				return ctx
			}

			s.proxy.claimsReplicas.Store(new(noneFollows))
			_, err := s.writer.Info(giveUp(answer{subject: "STREAM.INFO", pass: true}))
			wantErr(t, err, context.Canceled)
			err = send(giveUp(answer{subject: "STREAM.INFO", reply: unavailable}), s.writer)
			if !errors.Is(err, context.Canceled) {
				t.Errorf("without a leader: got %v, want the end of the context", err)
			}

			s.proxy.claimsReplicas.Store(new(oneKilled))
			revision, err := log.Reserve(testkit.Context(t), bucket.Reservation{ID: "late"})
			if want := last(t, s.bucket); err != nil || revision != want || want == 0 {
				t.Errorf("after the election: got revision %d, %v; want a marker at the head, %d", revision, err, want)
			}
		})
	}
}

func TestOnlyALastingRefusalEndsMarkers(t *testing.T) {
	t.Parallel()
	for reply, want := range map[string]error{
		unavailable: nil,
		`{"error":{"code":503,"err_code":10077,"description":"store is closed"}}`:    nil,
		`{"error":{"code":500,"err_code":19999,"description":"of a later release"}}`: nil,

		staleFull: bucket.ErrNoMarkers,
		`{"error":{"code":400,"err_code":10002,"description":"resource limits exceeded"}}`:     bucket.ErrNoMarkers,
		`{"error":{"code":400,"err_code":10054,"description":"message size exceeds maximum"}}`: bucket.ErrNoMarkers,
		`{"error":{"code":400,"err_code":10109,"description":"sealed stream"}}`:                bucket.ErrNoMarkers,
	} {
		s, log := newClaimLog(t)
		s.proxy.then(answer{subject: "_fold.check", reply: reply})
		if _, err := log.Reserve(testkit.Context(t), bucket.Reservation{ID: "id"}); !errors.Is(err, want) {
			t.Errorf("after the reply %s: got %v, want %v", reply, err, want)
		}
	}
}
