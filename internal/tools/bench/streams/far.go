package main

import (
	"context"
	"io"
	"net"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
)

// roundTrip is the distance to the server in the measurements of shared decisions.
const roundTrip = 2 * time.Millisecond

// decideFar has callers of one projection decide without a pause, each on a counter of its own.
func (s *side) decideFar(ctx context.Context, callers int) (r result, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return r, err
	}
	defer func() { _ = l.Close() }()
	go relay(l, strings.TrimPrefix(s.o.at.Stream, "http://"))
	s.o.at.Stream = "http://" + l.Addr().String()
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

// relay passes connections on, and delays what the client sends by roundTrip.
func relay(l net.Listener, to string) {
	for {
		near, err := l.Accept()
		if err != nil {
			return
		}
		far, err := net.Dial("tcp", to)
		if err != nil {
			_ = near.Close()
			continue
		}
		go func() {
			_, _ = io.Copy(near, far) // the client reports a lost connection
			_ = near.Close()
		}()
		go delay(far, near)
	}
}

func delay(to io.WriteCloser, from io.Reader) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1024)
	defer close(packets)
	go func() {
		for p := range packets {
			time.Sleep(time.Until(p.due))
			_, _ = to.Write(p.data)
		}
		_ = to.Close()
	}()
	for b := make([]byte, 64<<10); ; {
		n, err := from.Read(b)
		if err != nil {
			return
		}
		packets <- packet{append([]byte(nil), b[:n]...), time.Now().Add(roundTrip)}
	}
}
