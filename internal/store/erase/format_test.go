package erase

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestFormatOfTheQueue(t *testing.T) {
	const want = "\x00" + "\x02da" + "\x02db" + // urgent, lower bound, upper bound
		"\x01" + "\x02dx" + "\x03dyz" // routine

	q := NewQueue(Backend{})
	q.Stage(Urgent, Span{Lower: "da", Upper: "db"})
	q.Stage(Routine, Span{Lower: "dx", Upper: "dyz"})
	q.Commit(nil)
	testkit.Released(t, "the queue of erasures", q.Record(), want)

	q = NewQueue(Backend{})
	q.Load([]byte(want))
	testkit.Released(t, "the queue of erasures", q.Record(), want)
}
