package main

import (
	"fmt"
	"sort"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/fold/write/plan"
	"github.com/typedfold/fold/internal/testkit"
)

func (w *applyWorld) configure(change func(*jetstream.StreamConfig)) {
	s, err := w.js.Stream(testkit.Context(w.t), "KV_test")
	testkit.Must(w.t, err)
	cfg := s.CachedInfo().Config
	change(&cfg)
	_, err = w.js.UpdateStream(testkit.Context(w.t), cfg)
	testkit.Must(w.t, err)
}

// The largest value that the check allows is the largest that the server stores, with the headers of each kind of write.
func TestCheckOfSizesAgreesWithTheServer(t *testing.T) {
	w := newApplyWorld(t)
	const limit = 1000
	w.configure(func(c *jetstream.StreamConfig) { c.MaxMsgSize = limit })
	for n, c := range []struct {
		rows, large int
		atomic      bool
		token       string
	}{{1, 0, true, ""}, {3, 1, false, ""}, {3, 0, true, ""}, {3, 1, true, ""}, {3, 2, true, ""}, {3, 0, true, "one"}} {
		if c.token != "" {
			w.expect("fence test "+c.token, cli.ExitOK)
		}
		planOf := func(size int) *plan.Plan {
			rows := make([]plan.Row, c.rows)
			for i := range rows {
				rows[i].Key = fmt.Sprintf("k.%d.%d.%d", n, size, i)
			}
			rows[c.large].Bytes = make([]byte, size)
			p, err := plan.Make(testkit.Context(t), w.bucket, plan.Request{Rows: rows})
			testkit.Must(w.t, err)
			p.Atomic = c.atomic
			return p
		}
		refused := sort.Search(limit, func(size int) bool { return planOf(size).CheckLimits(testkit.Context(t)) != nil })
		for _, size := range []int{refused - 1, refused} {
			_, err := planOf(size).Write(testkit.Context(t), plan.WriteOptions{Fenced: underFence(w.bucket, c.token)})
			if (err != nil) != (size == refused) {
				t.Errorf("%+v: the check refuses %d bytes or more, and a write of %d returns %v", c, refused, size, err)
			}
		}
	}
}
