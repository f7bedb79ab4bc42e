package virtual

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	plane "github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/nova/reader"
	"github.com/typedfold/fold/internal/nova/sequencer"
	"github.com/typedfold/fold/internal/testkit"
)

var events = nova.Addr{Namespace: "demo", Stream: "events"}

// streamNode starts a stream node. The test waits for it to stop.
func streamNode(t *testing.T, h *host, seed uint64) (*plane.Node, func()) {
	t.Helper()
	nc, err := nats.Connect("nats://127.0.0.1:4222", nats.ReconnectBufSize(-1), h.logErrors(),
		nats.SetCustomDialer(&line{host: h, random: rand.New(rand.NewPCG(seed, 1))}))
	testkit.Must(t, err)
	js, err := jetstream.New(nc)
	testkit.Must(t, err)
	n, err := plane.New(nc, js, plane.Options{Logger: testkit.Logger(t, "nova")})
	testkit.Must(t, err)
	return n, func() {
		testkit.Must(t, n.Close(testkit.Within(t, bound)))
		nc.Close()
	}
}

// TestAFenceOutlastsTime checks that a refusal holds until the next Fence: through an hour in which retention removes all but the
// last frame, a trim, and a restart of every node and server.
func TestAFenceOutlastsTime(t *testing.T) {
	dir := t.TempDir()
	bubble(t, func(t *testing.T) {
		h := &host{dir: dir}
		h.start(t)
		a, endA := streamNode(t, h, 1)
		b, endB := streamNode(t, h, 2)
		testkit.Must(t, a.Create(testkit.Within(t, bound), events, jslog.Config{Retention: jslog.Retention{MaxAge: 30 * time.Minute}}))
		s := func(n *plane.Node) *plane.Stream {
			t.Helper()
			s, err := n.Stream(testkit.Within(t, bound), events)
			testkit.Must(t, err)
			return s
		}
		append := func(n *plane.Node, token string) (sequencer.Result, error) {
			one := sequencer.Append{Records: []nova.Record{{Body: []byte(token)}},
				Token: token}
			return s(n).Append(testkit.Within(t, bound), one)
		}
		_, err := s(a).Fence(testkit.Within(t, bound), "old")
		testkit.Must(t, err)
		idle, err := s(b).OpenSession(testkit.Within(t, bound), "old")
		testkit.Must(t, err)
		_, err = s(b).Fence(testkit.Within(t, bound), "t")
		testkit.Must(t, err)
		next := uint64(0)
		check := func(when string, nodes ...*plane.Node) {
			t.Helper()
			for _, n := range nodes {
				for _, token := range []string{"", "old", "other"} {
					var out *nova.Error
					if _, err := append(n, token); !errors.As(err, &out) || out.Code != nova.CodeFenced || out.Installed != "t" {
						t.Errorf("%s, %q is presented: %v", when, token, err)
					}
					if _, err := s(n).OpenSession(testkit.Within(t, bound), token); !errors.As(err, &out) || out.Code != nova.CodeFenced {
						t.Errorf("%s, %q opens a session: %v", when, token, err)
					}
				}
				r, err := append(n, "t")
				if err != nil || r.Start.SeqNum != next {
					t.Fatalf("%s: %+v, %v; the next number is %d", when, r, err, next)
				}
				next++
			}
		}
		check("at first", a, b)
		for range 12 {
			time.Sleep(5 * time.Minute)
			check("later", a, b)
		}
		time.Sleep(time.Hour) // no queries
		first, _, err := reader.Bounds(testkit.Within(t, bound), s(a).Log())
		if err != nil || first.SeqNum < next-2 {
			t.Fatalf("retention leaves the records from %d on, and the tail is %d: %v", first.SeqNum, next, err)
		}
		check("after retention", a, b)
		_, err = s(b).Trim(testkit.Within(t, bound), next)
		testkit.Must(t, err)
		check("after a trim", a, b)
		if err := idle.Err(); nova.As(err, nova.CodeFenced) == nil {
			t.Errorf("a session of before: %v", err)
		}
		idle.Close()
		endA()
		endB()
		h.stop()
		h.start(t)
		c, endC := streamNode(t, h, 3)
		check("after every end", c)
		time.Sleep(time.Hour)
		check("an hour after that", c)
		if st, err := s(c).ReadState(testkit.Within(t, bound)); err != nil || st.Token != "t" {
			t.Errorf("%+v, %v", st, err)
		}
		endC()
		h.stop()
	})
}
