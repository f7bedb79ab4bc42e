package sessions

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// bucketAt is a bucket that only reports its last revision.
type bucketAt struct {
	Bucket
	last uint64
}

func (b bucketAt) Info(context.Context) (kv.LogInfo, error) { return kv.LogInfo{Last: b.last}, nil }

func TestCandidateCatchesUpBeforeItClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cursor uint64
		r := &campaign{Candidate: &Candidate{
			Cursor: func() uint64 { return cursor },
			Applied: func(_ context.Context, revision uint64) error {
				if cursor < revision {
					return errors.New("behind")
				}
				return nil
			},
			Role: new(Roles).Campaign(""),
			Log:  slog.New(slog.DiscardHandler),
		}}
		for _, step := range []struct {
			when         string
			cursor, last uint64
			want         bool
		}{
			{"the fold lags", 9, 10, false},
			{"it has what the bucket held when the claim became due", 10, 20, true},
			{"the next claim is due", 10, 20, false},
			{"the bucket was rewound to the fold's revision", 15, 15, true},
		} {
			cursor, r.Bucket = step.cursor, bucketAt{last: step.last}
			if got, err := r.ready(t.Context(), time.Second); got != step.want || err != nil {
				t.Errorf("%s: ready = %v, %v, want %v", step.when, got, err, step.want)
			}
		}
	})
}
