package eviction

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

var (
	firstRollout = flag.Uint64("fold.rollout", 0, "the first seed of TestRollouts")
	rolloutCount = flag.Uint64("fold.rollouts", 0, "how many seeds TestRollouts plays; 0 is the default of the tier")
)

const (
	rolloutBucket = "edge"
	// storedSubject is the prefix under which the stream republishes each key that it stores.
	storedSubject = "stored."
	// tick is the time between two rounds of writes, each with a look at all nodes.
	tick = 3 * time.Second
)

// These are the seeds of plots that have shown a fault.
const (
	// In expiredAtAPeer, a peer that was cut off sends a row whose TTL has ended.
	expiredAtAPeer = 107
	// In expiredInAnArtifact, a new node restores such a row, and the server is late to remove it.
	expiredInAnArtifact = 32
	// In mirrorWithoutLimit, a new node starts on a mirror whose limit was removed.
	mirrorWithoutLimit = 33
	// In lateExporter, the only artifact is of a node that began after the bucket had evicted rows.
	lateExporter = 108
	// In doubtInTheNewestArtifact, all artifacts have expired, and only an older one has no doubt.
	doubtInTheNewestArtifact = 158
)

func TestRollouts(t *testing.T) {
	count := *rolloutCount
	if count == 0 {
		count = testkit.Rounds(uint64(12))
	}

	var seeds []uint64
	if *rolloutCount == 0 {
		seeds = append(seeds, expiredAtAPeer)
	}
	if *rolloutCount == 0 && testkit.IsLong() {
		seeds = append(seeds, expiredInAnArtifact, mirrorWithoutLimit, lateExporter, doubtInTheNewestArtifact)
	}
	for seed := range count {
		seeds = append(seeds, *firstRollout+seed)
	}

	met := map[string]int{}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed) // for the jitter of the nodes
			natstest.Virtual(t, func(t *testing.T) { newRollout(t, drawPlot(seed), met).play() })
		})
	}
	t.Logf("the plots had: %v", met)
}

// rollout plays a plot. One goroutine makes all decisions, and others only call the nodes.
type rollout struct {
	plot
	t    *testing.T
	ctx  context.Context
	dice dice
	// met counts what the plots have tried.
	met     map[string]int
	began   time.Time
	history []string

	server *natstest.Server
	route  nats.InProcessConnProvider
	// js and stream are those of an administrator, whose connection has no delay and no fault.
	js     jetstream.JetStream
	stream jetstream.Stream
	// keepsRows is true once the bucket has had a max age or a size limit.
	keepsRows bool
	// limitAdded is zero unless the bucket has got its first limit during the plot.
	limitChanged, limitAdded time.Time

	ledger *ledger
	stored chan *nats.Msg
	// premises has the premise of each stamp that a conditional write has tried to store.
	premises sync.Map
	stamps   atomic.Int64
	fillers  int

	pods     []*pod
	podCount int
	// served has the kind of each node that has ever been ready.
	served []podKind
	// outage is the harm to nodes that start now.
	outage harm
	// isQuiet holds back all writes.
	isQuiet bool
	// unexported has the writes that an artifact may lack, since a node that may export has missed them.
	unexported map[*version]bool

	nextTick time.Time
	// next is the beginning or the end of a fault, or nil, and due its time.
	next func()
	due  time.Time
	// wake gets a value when an Open returns.
	wake       chan struct{}
	background sync.WaitGroup
}

func newRollout(t *testing.T, p plot, met map[string]int) *rollout {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Hour)
	r := &rollout{
		plot: p, t: t, ctx: ctx, dice: dice{rand.New(rand.NewPCG(p.seed, 2))}, met: met, began: time.Now(),
		keepsRows: p.config.MaxAge > 0 || p.config.DiscardOld,
		ledger:    newLedger(), stored: make(chan *nats.Msg, 1024), wake: make(chan struct{}, 1),
		unexported: map[*version]bool{},
	}

	options := natstest.Options{Tune: func(o *server.Options) { o.Users = p.users() }}
	if p.smallPayload {
		options.MaxPayload = 8 << 10
	}
	r.server = natstest.New(t, options)
	r.route = newLink(t, r.server).server
	t.Cleanup(cancel)

	r.createBuckets()
	return r
}

// users returns an administrator, and a user with the printed permissions of each role.
func (p plot) users() []*server.User {
	users := []*server.User{{Username: "admin"}}
	for _, name := range []string{readerRole, writerRole, ownerRole, exporterRole} {
		user := natsperm.User{Buckets: []string{rolloutBucket}, InboxPrefix: "_INBOX"}
		if p.mirrored {
			user.Buckets, user.Domain = append(user.Buckets, originBucket), hubDomain
		}
		for role := range strings.SplitSeq(name, ",") {
			user.Roles = append(user.Roles, natsperm.Role(role))
		}

		allowed := testkit.Value(user.Permissions())
		users = append(users, &server.User{Username: name, Permissions: &server.Permissions{
			Publish:   &server.SubjectPermission{Allow: allowed.Publish},
			Subscribe: &server.SubjectPermission{Allow: allowed.Subscribe},
		}})
	}
	return users
}

func (r *rollout) connectAdmin() jetstream.JetStream {
	return testkit.Value(jetstream.New(testkit.Value(r.server.Connect(nats.UserInfo("admin", "")))))
}

// close ends all goroutines of the plot.
func (r *rollout) close() {
	for _, p := range r.pods {
		p.process.wire.cut()
		p.halt()
	}
	r.background.Wait()
	r.js.Conn().Close()
}

func (r *rollout) note(format string, args ...any) {
	at := fmt.Sprintf("%8.3fs  revision %-4d ", time.Since(r.began).Seconds(), r.ledger.last)
	r.history = append(r.history, at+fmt.Sprintf(format, args...))
}

// fail ends the test, and shows the plot, the history and each node's state.
func (r *rollout) fail(format string, args ...any) {
	r.t.Helper()
	r.note("the test fails")
	for _, p := range r.pods {
		r.note("%v", p)
	}
	replay := fmt.Sprintf("make rollouts SEED=%d SEEDS=1", r.seed)
	r.t.Fatalf("seed %d: %s\n\n%v\n\n%s\n\nreplay: %s",
		r.seed, fmt.Sprintf(format, args...), r.plot, strings.Join(r.history, "\n"), replay)
}

// after schedules the beginning or the end of a fault.
func (r *rollout) after(d time.Duration, do func()) { r.next, r.due = do, time.Now().Add(d) }

// until lets time pass, with its writes and faults, until done is true or the limit has passed. It looks at the nodes
// at each tick, and at the moment when an Open returns.
func (r *rollout) until(limit time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); !done(); {
		if !time.Now().Before(end) {
			return false
		}
		wait := min(time.Until(end), time.Until(r.nextTick))
		if r.next != nil {
			wait = min(wait, time.Until(r.due))
		}
		select {
		case <-r.wake:
		case <-time.After(wait): // Real time: none passes, since the plot is virtual.
		}

		r.look()
		if do := r.next; do != nil && !time.Now().Before(r.due) {
			r.next = nil
			do()
		}
		if !time.Now().Before(r.nextTick) {
			r.nextTick = time.Now().Add(tick)
			if r.outage != serverDown && !r.isQuiet {
				r.writeSome()
			}
		}
	}
	return true
}

func (r *rollout) pass(d time.Duration) { r.until(d, func() bool { return false }) }
