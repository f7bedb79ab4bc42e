package kvtest

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/testkit/kvconform"
)

// target returns the simulated log as a target of the suite.
func target(o Options, can kvconform.Capabilities) func(t *testing.T) kvconform.Target {
	return func(*testing.T) kvconform.Target {
		l := NewLog(o)
		return kvconform.Target{
			Bucket:  l,
			Can:     can,
			Markers: o.Limits.markers(),
			Admin: kvconform.Admin{
				EvictTo:  func(_ context.Context, rev uint64) error { l.EvictTo(rev); return nil },
				Recreate: func(context.Context) error { l.Recreate(); return nil },
				PutAgedOut: func(_ context.Context, key string, value []byte) error {
					l.Set(key, string(value))
					l.AgeOut(key, true)
					return nil
				},
				PurgeMarkers: func(context.Context) error { l.PurgeMarkers(); return nil },
				Rewind:       func(_ context.Context, rev uint64) error { l.Rewind(rev); return nil },
			},
		}
	}
}

func TestConformance(t *testing.T) {
	all := kvconform.Capabilities{AgeOut: true, PurgeMarkers: true, Rewind: true}
	withTTL := all
	withTTL.TTL = true
	reference := all
	reference.EmptyPutIsTombstone = true
	t.Run("Reference", func(t *testing.T) { kvconform.Run(t, target(Options{EmptyPutIsTombstone: true}, reference)) })
	t.Run("Plain", func(t *testing.T) { kvconform.Run(t, target(Options{}, all)) })
	t.Run("Prefetching", func(t *testing.T) { kvconform.Run(t, target(Options{Prefetch: 16}, all)) })
	sealed := kvconform.Capabilities{AgeOut: true, Rewind: true, Sealed: true}
	t.Run("Sealed", func(t *testing.T) { kvconform.Run(t, target(Options{Limits: Limits{Sealed: true}}, sealed)) })
	t.Run("TTL", func(t *testing.T) { kvconform.Run(t, target(Options{Limits: Limits{AllowTTL: true}}, withTTL)) })
}
