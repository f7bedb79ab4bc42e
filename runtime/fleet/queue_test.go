package fleet

import (
	"fmt"
	goruntime "runtime"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestAQueueKeepsItsOrderAndDropsWhatDoesNotFit(t *testing.T) {
	q := newQueue(3)
	for range 2 {
		for i := range 5 {
			q.add(&nats.Msg{Subject: fmt.Sprint(i)})
		}
		got := ""
		for len(q.ready) > 0 {
			<-q.ready
			got += q.take().Subject
		}
		if got != "012" {
			t.Errorf("took %q, want 012", got)
		}
	}
}

func TestAnInboxForAllIsSmallWhileItIsEmpty(t *testing.T) {
	nc, err := natstest.New(t).Connect()
	testkit.Must(t, err)
	defer nc.Close()
	const inboxes, limit = 200, 64 << 10
	var before, after goruntime.MemStats
	goruntime.ReadMemStats(&before)
	for range inboxes {
		_, _, stop, err := channel{nc, "edge"}.listen(t.Context(), everyone)
		testkit.Must(t, err)
		stop()
	}
	goruntime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / inboxes; each > limit {
		t.Errorf("an inbox allocates %d bytes, want at most %d", each, limit)
	}
}
