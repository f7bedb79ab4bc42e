package node

import (
	"context"
	"testing"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// overtaken is a leader whose first proof is overtaken by fences before the caller can use it.
type overtaken struct {
	*sequencer.Leader
	fences []string
}

func (o *overtaken) ReadState(ctx context.Context) (sequencer.State, error) {
	st, err := o.Leader.ReadState(ctx)
	for _, token := range o.fences {
		if err == nil {
			_, err = o.Fence(ctx, token)
		}
	}
	o.fences = nil
	return st, err
}

// TestAnOpeningThatFencesOvertake: the opening is checked against the final token, so a writer is never fenced by the token that
// it presents.
func TestAnOpeningThatFencesOvertake(t *testing.T) {
	ctx := testkit.Context(t)
	n, _ := testNode(t, natstest.New(t))
	if err := n.Create(ctx, addr, jslog.Config{Memory: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream(t, n).Fence(ctx, "mine"); err != nil {
		t.Fatal(err)
	}
	l, leads := stream(t, n).leading()
	if !leads {
		t.Fatal("the node that was asked first does not lead")
	}
	for _, c := range []struct {
		name    string
		fences  []string
		refused bool
	}{
		{"put back", []string{"other", "mine"}, false},
		{"put back twice", []string{"other", "mine", "", "mine"}, false},
		{"another one", []string{"", "other"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var fence uint64
			st, err := l.v.admitSession(ctx, &overtaken{l.Leader, c.fences}, "mine", func(st sequencer.State) { fence = st.Fence })
			if c.refused {
				if out := nova.As(err, nova.CodeFenced); out == nil || out.Installed != "other" || fence != 0 {
					t.Errorf("%v, under fence %d", err, fence)
				}
				return
			}
			now, errNow := l.ReadState(ctx)
			if err != nil || errNow != nil || fence == 0 || fence != st.Fence || fence != now.Fence {
				t.Errorf("opened under fence %d, got %+v, %v; the state is %+v, %v", fence, st, err, now, errNow)
			}
		})
	}
}
