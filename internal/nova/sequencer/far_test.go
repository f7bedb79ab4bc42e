package sequencer

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
)

// BenchmarkFarControl appends one record at a time, alternating between a control message that is 256 MiB back in the log's files
// and one just after a takeover. Both must cost the same, since a leader never renews that message (docs/adr/streams.md).
// The server's background writes after the fill count
// against the first, so a difference in its favor is noise.
func BenchmarkFarControl(b *testing.B) {
	const distance, piece = 256 << 20, 128 << 10
	log := newLog(b, jslog.Config{})
	nodes := 0
	lead := func() *Leader {
		nodes++
		l, err := Start(b.Context(), OfJetStream(log), Options{Node: fmt.Sprint("node", nodes)})
		if err != nil {
			b.Fatal(err)
		}
		return l
	}
	stop := func(l *Leader) {
		if err := l.Stop(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	appends := func(b *testing.B, l *Leader) {
		for b.Loop() {
			if _, err := l.Append(b.Context(), Append{Records: bodies("a record of twenty bytes")}); err != nil {
				b.Fatal(err)
			}
		}
	}
	for round := range 3 {
		l := lead()
		results := make(chan Result, distance/piece)
		for range cap(results) {
			if err := l.Submit(b.Context(), Append{Records: bodies(string(make([]byte, piece)))}, func(r Result) { results <- r }); err != nil {
				b.Fatal(err)
			}
		}
		for range cap(results) {
			if r := testkit.Receive(b, "the result of a batch", results); r.Err != nil {
				b.Fatal(r.Err)
			}
		}
		b.Run(fmt.Sprintf("far/%d", round), func(b *testing.B) { appends(b, l) })
		stop(l)
		l = lead()
		b.Run(fmt.Sprintf("anew/%d", round), func(b *testing.B) { appends(b, l) })
		stop(l)
	}
}
