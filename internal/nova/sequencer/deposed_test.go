package sequencer

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/protocol"
)

var errFull = &jslog.SetupError{Err: errRefused, Remedy: "make room"}

// appendElsewhere lets another node take over, append a record and release the stream.
func (w *troubled) appendElsewhere(body string) {
	w.other(func(l *Leader) { testkit.Value(l.Append(w.t.Context(), Append{Records: bodies(body)})) })
}

// takeOver writes the takeover of a node that does nothing more.
func (w *troubled) takeOver() { testkit.Value(w.log.TakeOver(w.t.Context(), "two")) }

func TestAFrameThatADeposedLeaderRefusesIsStoredOnce(t *testing.T) {
	for _, v := range []verdict{deposedStored, deposedHeld} {
		for _, refusal := range []error{errRefused, errFull} {
			for _, a := range []protocol.Append{{}, {HasMatch: true}} {
				trouble(t, 4, func(w *troubled) {
					w.log.set(func() { w.log.refusal = refusal })
					w.log.script(nth(v, 1))
					w.submit(a, "a")
					w.log.land()
					w.submit(protocol.Append{}, "b")
					w.want("0", "a")
					w.want("1", "b")
					w.wantLog("a b")
				})
			}
		}
	}
}

func TestAFenceThatADeposedLeaderRefusesSucceeds(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.log.script(nth(deposedStored, 1))
		if _, err := w.fence("gen-1")(); err != nil {
			t.Errorf("fence: %v", err)
		}
		w.log.script(nth(deposedStored, 1))
		seen, err := w.l.Elect(w.t.Context(), Ballot{Token: "gen-2", Claims: true, After: 1})
		if err != nil || seen.Token != "gen-2" || seen.Fence != 2 {
			t.Errorf("claim: %+v, %v", seen, err)
		}
	})
}

// Another node takes over between the refusal and the recovery.
func TestAReplacedLeaderSettlesWhatWasRefused(t *testing.T) {
	for v, want := range map[verdict][2]string{deposedStored: {"0", "a x"}, deposedHeld: {"nothing", "x"}} {
		for stale := range 3 {
			trouble(t, 4, func(w *troubled) {
				w.log.set(func() { w.log.onLeader = func() { w.appendElsewhere("x") } })
				w.log.outdate(stale)
				w.log.script(nth(v, 1))
				w.submit(protocol.Append{}, "a")
				w.after(time.Second)
				w.log.land()
				w.want(want[0], "a")
				w.wantLog(want[1])
				if err := w.l.Err(); !errors.Is(err, ErrSuperseded) {
					t.Errorf("it ended with %v", err)
				}
			})
		}
	}
}

// The takeover has the frame's place, so there is nothing to read, and no opening frame to wait for.
func TestATakeoverAloneSettlesARefusal(t *testing.T) {
	for _, controls := range []int{1, 8} {
		trouble(t, controls, func(w *troubled) {
			w.takeOver()
			w.submit(protocol.Append{}, "a")
			w.want("nothing", "a")
			if w.log.reads > 0 {
				t.Errorf("%d reads", w.log.reads)
			}
		})
	}
}

// The leader was replaced long ago, and the log has been trimmed past the frame's place.
func TestALongReplacedLeaderSettlesARefusal(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.appendElsewhere("x")
		w.appendElsewhere("y")
		w.log.cut(len(w.log.frames)-1, len(w.log.frames))
		w.after(time.Second)
		w.submit(protocol.Append{}, "a")
		w.want("nothing", "a")
	})
}

// The leader ends without a takeover after the refusal, so nothing keeps the frame out.
func TestARefusalThatNothingSettles(t *testing.T) {
	for name, c := range map[string]struct {
		refusal, takeover error
		single, scaledUp  bool
		want              string
	}{
		"timeout":             {takeover: errAway, want: "indefinite"},
		"full":                {refusal: errFull, takeover: errFull, want: "indefinite"},
		"full, scaled up":     {refusal: errFull, takeover: errFull, single: true, scaledUp: true, want: "indefinite"},
		"full, one replica":   {refusal: errFull, takeover: errFull, single: true, want: "nothing"},
		"timeout, one server": {takeover: errAway, single: true, want: "nothing"},
		"no responders":       {refusal: nats.ErrNoResponders, takeover: errAway, want: "nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			trouble(t, 4, func(w *troubled) {
				l := w.log
				l.set(func() {
					l.refusal, l.takeoverErr, l.single, l.scaledUp = c.refusal, c.takeover, c.single, c.scaledUp
				})
				l.script(nth(refuses, 1))
				w.submit(protocol.Append{}, "a")
				w.after(time.Minute)
				w.want(c.want, "a")
			})
		})
	}
}

func TestAnAcknowledgmentAfterARefusalCounts(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.log.set(func() { w.log.takeoverErr = errAway })
		w.log.script(nth(deposedHeld, 1))
		w.submit(protocol.Append{}, "a")
		w.log.land()
		w.after(time.Minute)
		w.want("0", "a")
	})
}

// The log has room for takeovers, but not for the frame.
func TestALimitThatHoldsEndsTheLeaderAtOnce(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.log.set(func() { w.log.refusal = errFull })
		w.log.script(func(int, jslog.Message) verdict { return refuses })
		w.submit(protocol.Append{}, "a")
		w.want("nothing", "a")
		if err := w.l.Err(); !errors.Is(err, errFull) {
			t.Errorf("it ended with %v", err)
		}
	})
}

// A Decide without records rests on this tail.
func TestAReplacedLeaderReportsNoStaleTail(t *testing.T) {
	for _, v := range []verdict{delivers, deposedHeld} {
		trouble(t, 4, func(w *troubled) {
			w.appendElsewhere("x")
			w.log.script(nth(v, 1))
			if s, err := w.l.ReadState(w.t.Context()); !errors.Is(err, ErrSuperseded) {
				t.Errorf("%+v, %v", s, err)
			}
		})
	}
}

// The rejection of a session's open names the token of ReadState.
func TestAReplacedLeaderNamesNoStaleToken(t *testing.T) {
	for name, ask := range map[string]func(w *troubled) error{
		"open": func(w *troubled) error {
			_, err := w.l.ReadState(w.t.Context())
			return err
		},
		"append": func(w *troubled) error {
			_, err := w.l.Append(w.t.Context(), Append{Token: "gen-0", Records: bodies("a")})
			return err
		},
	} {
		for _, v := range []verdict{delivers, deposedHeld} {
			trouble(t, 4, func(w *troubled) {
				testkit.Value(w.fence("gen-1")())
				w.other(func(l *Leader) { testkit.Value(l.Fence(w.t.Context(), "gen-2")) })
				w.log.script(nth(v, 1))

				if err := ask(w); !errors.Is(err, ErrSuperseded) {
					w.t.Errorf("%s: got %v, want %v", name, err, ErrSuperseded)
				}
			})
		}
	}
}

func TestAReplacedLeaderDoesNotFailARightMatch(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.appendElsewhere("x")
		w.submit(protocol.Append{HasMatch: true, Match: 1}, "a")
		if err := w.results["a"].Err; !errors.Is(err, ErrSuperseded) {
			t.Errorf("got %v, want an error that sends the batch to the new leader", err)
		}
	})
}

func TestAMatchDoesNotFailForABatchThatIsNotStored(t *testing.T) {
	trouble(t, 4, func(w *troubled) {
		w.submit(protocol.Append{}, "a")
		w.log.script(nth(losesMessage, 1))
		w.submit(protocol.Append{}, "b")
		w.submit(protocol.Append{HasMatch: true, Match: 1}, "right")
		w.submit(protocol.Append{HasMatch: true, Match: 0}, "passed")
		w.takeOver()
		w.after(10 * time.Second)
		w.want("nothing", "b", "right")
		w.want("missed", "passed")
	})
}

func TestAMissNeverReportsItsMatchAsTheTail(t *testing.T) {
	trouble(t, 2, func(w *troubled) { // a window of one
		w.log.script(nth(delays, 1))
		w.submit(protocol.Append{}, "a", "b")
		w.submit(protocol.Append{HasMatch: true, Match: 3}, "early")
		w.submit(protocol.Append{}, "c") // shares the frame of b
		w.log.land()
		w.after(time.Second)
		if miss := nova.As(w.results["early"].Err, nova.CodeMissed); miss == nil || miss.Tail.SeqNum != 2 {
			t.Errorf("%v", w.results["early"].Err)
		}
	})
}
