package main

import (
	"context"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// roundTrip is the distance to the server in the measurements of shared decisions.
const roundTrip = 2 * time.Millisecond

// decideFar has callers of one projection decide without a pause, each on a counter of its own.
func (s *side) decideFar(ctx context.Context, callers int) (r result, err error) {
	target := strings.TrimPrefix(s.o.at.Stream, "http://")
	link, err := natstest.StartRelay(natstest.Quality{}, func() string { return target })
	if err != nil {
		return r, err
	}
	defer link.Close()
	link.DelayUploads(roundTrip)
	s.o.at.Stream = "http://" + link.Addr()
	each := max(s.o.appends/8, 1)
	err = s.projected(ctx, func(p *tf.HitsProjection) error {
		m := s.startMeter()
		g, ctx := errgroup.WithContext(ctx)
		for i := range callers {
			g.Go(func() (err error) {
				for n := 0; n < each && err == nil; n++ {
					err = decideHit(ctx, p, i)
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		r = m.done(callers * each)
		return s.has(context.WithoutCancel(ctx), callers*each)
	})
	return r, err
}
