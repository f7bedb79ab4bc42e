package setup

import (
	"bytes"
	"errors"
	"net"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
)

// inTappedShop is inShop with a function that may replace what the client sends.
func inTappedShop(t *testing.T, rewrite func([]byte) []byte, test func(shop)) {
	natstest.Virtual(t, func(t *testing.T) {
		srv := natstest.New(t)
		tap := srv.Tap(func(c net.Conn, p []byte) (int, error) { return c.Write(rewrite(p)) }, nil)
		test(newShop(t, testkit.Value(nats.Connect(srv.URL(), tap)), nil))
	})
}

func TestCommandsSucceedIfEveryOtherReadIsLost(t *testing.T) {
	read := regexp.MustCompile(`PUB \$JS\.API\.(INFO|STREAM\.(INFO|LIST|MSG\.GET)|CONSUMER\.INFO)`)
	var reads, lostAt atomic.Int64
	lose := func(p []byte) []byte {
		return read.ReplaceAllFunc(p, func(request []byte) []byte {
			// Of reads that are sent at once, only one is lost. Otherwise the same one could lose every try.
			if now := time.Now().UnixNano(); reads.Add(1)%2 == 0 || lostAt.Swap(now) == now {
				return request
			}
			return bytes.Replace(request, []byte("$JS.API."), []byte("$JS.NOT."), 1)
		})
	}

	inTappedShop(t, lose, func(s shop) {
		testkit.Value(s.js.Conn().SubscribeSync("$JS.NOT.>")) // so that the server reports no missing responders
		ctx := testkit.Within(s, time.Hour)
		b := Of(s.js, "edge")
		want := Wanted{Kinds: sidebucket.Kinds()}

		_, err := b.Create(ctx, want, nil)
		testkit.Must(s, err)

		report, err := b.Check(ctx, want)
		testkit.Must(s, err)
		for _, f := range report.Findings {
			if f.Level != Note {
				s.Errorf("the check finds %+v, want only notes", f)
			}
		}

		removal, err := b.PlanRemoval(ctx, nil)
		testkit.Must(s, err)
		testkit.Must(s, removal.Do(ctx))

		var left []string
		for name := range s.js.StreamNames(ctx).Name() {
			left = append(left, name)
		}
		if len(left) != 1 {
			s.Errorf("got the streams %q after the removal, want only %s", left, s.stream)
		}

		s.write("row", 3, "")
		if skipped, err := s.skippedWrite(ctx, testkit.Value(s.info(ctx))); skipped != "" || err != nil {
			s.Errorf("the search for conditional writes returns %q and %v, want nothing", skipped, err)
		}
	})
}

func TestAListingStartsAgainIfItsFirstPullHasNoResponders(t *testing.T) {
	var misses, consumers atomic.Int64
	misdirect := func(p []byte) []byte {
		consumers.Add(int64(bytes.Count(p, []byte("PUB $JS.API.CONSUMER.CREATE."))))
		if consumers.Load() > misses.Load() {
			return p
		}
		return bytes.ReplaceAll(p, []byte("NEXT.KV_shop.fold-"), []byte("NEXT.KV_shop.gone-"))
	}

	inTappedShop(t, misdirect, func(s shop) {
		s.write("row", 3, "")
		misses.Store(2)
		if got, err := s.contents(); got != "3 rows, 0 markers" || err != nil {
			s.Errorf("got %q and %v after two lost consumers, want 3 rows", got, err)
		}

		consumers.Store(0)
		misses.Store(100)
		if _, err := s.contents(); !errors.Is(err, kv.ErrWatchLost) || consumers.Load() != 5 {
			s.Errorf("got %v after %d consumers, want a lost watch after 5", err, consumers.Load())
		}
	})
}

func TestACountOfMarkersStartsAgainFromZero(t *testing.T) {
	var failNext atomic.Bool
	fail := func(p []byte) []byte {
		if read := []byte("$JS.API.STREAM.INFO."); bytes.Contains(p, read) && failNext.Swap(false) {
			return bytes.Replace(p, read, []byte("$JS.NOT.STREAM.INFO."), 1)
		}
		return p
	}

	inTappedShop(t, fail, func(s shop) {
		s.write("gone", roundMarkers, "DEL")
		time.Sleep(time.Hour)

		passes := 0
		progress := func(CompactReport) {
			passes++
			failNext.Store(passes == 1) // a listing reads the head again at its end
		}

		plan, err := s.PlanCompaction(testkit.Context(s), CompactOptions{OlderThan: time.Minute, Progress: progress})
		testkit.Must(s, err)
		if got := plan.Report.Markers; got != roundMarkers || passes != 2 {
			s.Errorf("got %d markers in %d passes, want %d in 2", got, passes, roundMarkers)
		}
	})
}

func TestADeniedTallyNamesTheRoleReader(t *testing.T) {
	noConsumers := func(o *server.Options) {
		deny := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.CONSUMER.>"}}}
		o.Users = []*server.User{{Username: "user", Password: "p", Permissions: deny}}
	}

	natstest.Virtual(t, func(t *testing.T) {
		srv := natstest.New(t, natstest.Options{Tune: noConsumers})
		nc := testkit.Value(srv.Connect(nats.UserInfo("user", "p")))
		s := newShop(t, nc, func(c *jetstream.StreamConfig) { c.MaxMsgs = 20 })
		s.churn("gone", 10)

		if f := s.markersNote(); !strings.Contains(f.Hint, "--role reader --bucket shop") {
			t.Errorf("got %q with the hint %q, want the role reader", f.Text, f.Hint)
		}
	})
}
