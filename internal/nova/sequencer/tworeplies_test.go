package sequencer

import (
	"testing"
	"time"

	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestAFrameThatAReplacedPrimaryRefusesIsNoDamage(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.log.script(nth(losesAnswer, 1))
		w.submit(protocol.Append{}, "a")
		first := w.l.nextID - 1
		w.submit(protocol.Append{}, "b")
		w.l.replied(jslog.Reply{ID: first, Kind: protocol.FrameRefused})
		w.after(10 * time.Second)
		w.want("0", "a")
		w.want("1", "b")
		w.wantLog("a b")
	})
}
