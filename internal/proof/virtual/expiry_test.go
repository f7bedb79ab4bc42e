package virtual

import (
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime/natskv"
)

// load is a bucket whose keys expire, and how it is written.
type load struct {
	cfg   natskv.BucketConfig
	keys  []string // default fleetKeys
	beat  int      // seconds between the writes of a key while its owner is up
	ttls  []string // each put has one of these; "" is none
	pin   string   // the TTL of a key that is written once, at revision 1: "none" or "never"
	burst int      // the most puts of a key at once
}

// fleetKeys are mirrored inside and outside of the scoped mirror's scope, or kept.
var fleetKeys = []string{sessionKey("eu", 1), sessionKey("us", 1), "route.t.a", sessionKey("eu", 2), sessionKey("us", 2), "route.t.b", sessionKey("eu", 3)}

func sessionKey(region string, id int64) string {
	return ft.SessionKey{Region: region, ID: id}.String()
}

var (
	perKey      = natskv.BucketConfig{MessageTTL: natskv.Required}
	withMarkers = natskv.BucketConfig{MarkerTTL: 5 * time.Second}
)

var loads = map[string]load{
	"registry":               {cfg: natskv.BucketConfig{MaxAge: 30 * time.Second}, beat: 10},
	"registry-markers":       {cfg: natskv.BucketConfig{MaxAge: 30 * time.Second, MarkerTTL: 5 * time.Second}, beat: 10},
	"per-key":                {cfg: perKey, beat: 10, ttls: []string{"30s"}},
	"per-key-pinned":         {cfg: perKey, beat: 10, ttls: []string{"30s"}, pin: "none"},
	"per-key-markers":        {cfg: withMarkers, beat: 10, ttls: []string{"30s"}},
	"per-key-markers-pinned": {cfg: withMarkers, beat: 10, ttls: []string{"30s"}, pin: "none"},
	"lease":                  {cfg: natskv.BucketConfig{MaxAge: 10 * time.Second}, beat: 3, keys: fleetKeys[:1]},
	"cache":                  {cfg: perKey, beat: 25, ttls: []string{"1s", "5s", "15s", "2m", ""}},
	"unused-ttls":            {cfg: perKey, beat: 40, burst: 300, keys: fleetKeys[:3]},
	"history":                {cfg: natskv.BucketConfig{MessageTTL: natskv.Required, History: 5}, beat: 15, ttls: []string{"3s", "10s", "1m", ""}},
	"size-limit":             {cfg: natskv.BucketConfig{MaxBytes: 320, DiscardOld: true}, beat: 20},
	"max-age-pinned":         {cfg: natskv.BucketConfig{MaxAge: 30 * time.Second, MessageTTL: natskv.Required}, beat: 10, pin: "never"},
}

// value is a key's value in the bucket.
type value struct {
	rev   uint64
	since uint64 // the key has had a value at all times since this revision was written
}

// fleet is a run of one load with three nodes. It advances a second at a time, and checks each node after each.
type fleet struct {
	load
	t      *testing.T
	dir    string
	seed   uint64
	r      *rand.Rand
	began  time.Time
	host   *host
	writer *client
	js     jetstream.JetStream // the writer's; nil while NATS is away
	nodes  []*member

	history *history
	due     map[string]time.Time // of each key's next write
	bucket  map[string]value     // as of the last look
	crowded int                  // looks in a row at a fleet at rest that found a wrong number of consumers
	story   []string
	counts  map[string]int
}

func newFleet(t *testing.T, l load, dir string, seed uint64, counts map[string]int) *fleet {
	return &fleet{
		r:    rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(t.Name()))))), // other faults for each load
		load: l, t: t, dir: dir, seed: seed, began: time.Now(), host: &host{dir: filepath.Join(dir, "server")},
		history: newHistory(l.cfg.History), due: map[string]time.Time{}, counts: counts,
	}
}

func (f *fleet) notef(format string, args ...any) {
	f.story = append(f.story, fmt.Sprintf("%v: ", time.Since(f.began).Round(time.Second/10))+fmt.Sprintf(format, args...))
}

func (f *fleet) failf(format string, args ...any) {
	f.t.Helper()
	f.notef(format, args...)
	f.t.Fatalf("seed %d, after\n%s", f.seed, strings.Join(f.story[max(len(f.story)-60, 0):], "\n"))
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.failf("%v", err)
	}
}

// startServer starts NATS and connects the writer.
func (f *fleet) startServer() {
	f.host.start(f.t)
	f.writer = dial(f.t, f.host, f.seed, f.cfg)
	var err error
	f.js, err = f.writer.conn.JetStream()
	f.must(err)
	f.look()
}

// stopServer lets the server drain first, as story.restart does.
func (f *fleet) stopServer() {
	if f.js == nil {
		return
	}
	f.js = nil
	f.writer.close(f.t)
	for _, n := range f.nodes {
		n.cut()
	}
	synctest.Wait()
	f.host.stop()
	for _, n := range f.nodes {
		n.restore()
	}
}

// look reads which messages the server has. A message that no writer sent is a marker, whose key has no other.
func (f *fleet) look() {
	stream, err := f.js.Stream(testkit.Within(f.t, bound), "KV_test")
	f.must(err)
	info, err := stream.Info(testkit.Within(f.t, bound), jetstream.WithDeletedDetails(true))
	f.must(err)
	now := map[string]value{}
	for _, w := range f.history.all {
		if _, gone := slices.BinarySearch(info.State.Deleted, w.rev); gone || w.rev < info.State.FirstSeq {
			continue
		}
		now[w.key] = (value{w.rev, w.rev})
		if w.delete {
			delete(now, w.key)
		}
	}
	for key, was := range f.bucket {
		if is, ok := now[key]; ok {
			now[key] = value{is.rev, min(is.rev, was.since)}
		} else {
			f.notef("the bucket has lost %s", key)
		}
	}
	f.bucket = now
}

func (f *fleet) write(key, ttl string, remove bool) {
	msg := nats.NewMsg("$KV.test." + key)
	var err error
	switch domain, kept := strings.CutPrefix(key, "route.t."); {
	case remove && ttl == "":
		msg.Header.Set("KV-Operation", "DEL")
	case remove: // clients give a TTL only to the marker of a purge
		msg.Header.Set("KV-Operation", "PURGE")
		msg.Header.Set(jetstream.MsgRollup, jetstream.MsgRollupSubject)
	case kept:
		msg.Data, err = proto.Marshal(&foldtestv1.Route{Tenant: "t", Domain: domain})
	default:
		msg.Data, err = proto.Marshal(&foldtestv1.Session{User: "u"})
	}
	f.must(err)
	if ttl != "" && ttl != "none" {
		msg.Header.Set(jetstream.MsgTTLHeader, ttl)
	}
	ack, err := f.js.PublishMsg(testkit.Within(f.t, bound), msg)
	f.must(err)
	hasTTL := msg.Header.Get(jetstream.MsgTTLHeader) != ""
	f.history.add(written{rev: ack.Sequence, key: key, delete: remove, hasTTL: hasTTL})
}

// beats makes the writes that are due. Now and then a key's owner pauses for a while, with or without a delete.
func (f *fleet) beats() {
	for _, key := range f.keys {
		// The numbers are drawn for each key, due or not, so that timing does not change the faults of a seed.
		fate, ttl, puts, away := f.r.IntN(12), f.ttls[f.r.IntN(len(f.ttls))], 1+f.r.IntN(max(f.burst, 1)), f.r.IntN(90)
		if f.js == nil || time.Now().Before(f.due[key]) {
			continue
		}
		if fate > 2 {
			away = 0
		}
		f.due[key] = time.Now().Add(time.Duration(f.beat+away) * time.Second)
		for range puts {
			f.write(key, ttl, fate == 0)
		}
		f.notef("revision %d: %s, TTL %q, delete %t", f.history.latest[key], key, ttl, fate == 0)
		f.look()
	}
}

// run lets some seconds pass.
func (f *fleet) run(seconds int) {
	for range seconds {
		f.beats()
		time.Sleep(tick)
		synctest.Wait()
		if f.js != nil {
			f.look()
		}
		for _, n := range f.nodes {
			n.check()
		}
		f.checkConsumers()
	}
}

// checkConsumers fails long before the server would remove an abandoned consumer by itself. A listing has one for a moment.
func (f *fleet) checkConsumers() {
	if slices.ContainsFunc(f.nodes, func(n *member) bool { return n.connectedFor() < patience }) {
		f.crowded = 0
		return
	}
	stream, err := f.js.Stream(testkit.Within(f.t, bound), "KV_test")
	f.must(err)
	var folds []string
	names := stream.ConsumerNames(testkit.Within(f.t, bound))
	for name := range names.Name() {
		if strings.HasPrefix(name, "fold-") {
			folds = append(folds, name)
		}
	}
	f.must(names.Err())
	f.crowded++
	if len(folds) == len(f.nodes) {
		f.crowded = 0
		f.counts["looks at rest"]++
	} else if f.crowded > 1 {
		f.failf("%d folds have the consumers %v", len(f.nodes), folds)
	}
}

// faults each last for some seconds, and hit some of the nodes.
var faults = map[string]func(f *fleet, hit func(...func(*member)), seconds int){
	"restart": func(f *fleet, hit func(...func(*member)), seconds int) {
		hit((*member).stop)
		f.run(seconds)
		hit((*member).start)
	},
	"restart that leaves its consumer": func(f *fleet, hit func(...func(*member)), seconds int) {
		hit((*member).cut, (*member).stop)
		f.run(seconds)
		hit((*member).restore, (*member).start)
	},
	"cut": func(f *fleet, hit func(...func(*member)), seconds int) {
		hit((*member).cut)
		f.run(seconds)
		hit((*member).restore)
	},
	"outage": func(f *fleet, hit func(...func(*member)), seconds int) {
		f.stopServer()
		f.run(seconds)
		f.startServer()
	},
	"restart in an outage": func(f *fleet, hit func(...func(*member)), seconds int) {
		f.stopServer()
		hit((*member).stop, (*member).start)
		f.run(seconds)
		f.startServer()
	},
}

func (f *fleet) play() {
	defer f.stopServer()
	f.startServer()
	if f.pin != "" {
		f.write(sessionKey("eu", 0), f.pin, false)
	}
	f.run(f.r.IntN(45)) // so that some first nodes find a bucket that has lost keys
	for _, name := range []string{"mirror", "scoped", "mixed"} {
		n := f.newMember(name)
		defer n.stop()
		n.start()
	}
	f.run(20)
	var deck []func()
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		for _, seconds := range []int{1, 20, 1 + f.r.IntN(80)} {
			deck = append(deck, func() { f.fault(name, seconds) })
		}
	}
	for _, i := range f.r.Perm(len(deck)) {
		deck[i]()
		f.run(f.r.IntN(30))
	}
	f.end()
}

func (f *fleet) fault(name string, seconds int) {
	spared := f.r.IntN(2 * len(f.nodes)) // half of the time, none
	f.notef("%s for %d s, except node %d", name, seconds, spared)
	faults[name](f, func(steps ...func(*member)) {
		for i, n := range f.nodes {
			for _, step := range steps {
				if i != spared {
					step(n)
				}
			}
		}
	}, seconds)
	f.notef("end of the %s", name)
}

// end makes the nodes miss the delete of a kept row, waits for all expiries, and compares each node with what nats.go lists.
func (f *fleet) end() {
	f.run(15)
	f.write("route.t.last", "", false)
	f.run(1)
	for _, n := range f.nodes {
		n.stop()
	}
	f.write("route.t.last", f.ttls[0], true)
	f.run(40)
	for _, n := range f.nodes {
		n.start()
	}
	f.keys = nil
	f.run(135)
	bucket, err := f.js.KeyValue(testkit.Within(f.t, bound), "test")
	f.must(err)
	all, err := bucket.WatchAll(testkit.Within(f.t, bound), jetstream.IgnoreDeletes())
	f.must(err)
	listed := map[string]uint64{}
	for e := range all.Updates() { // closed at the end of its context
		if e == nil {
			break
		}
		listed[e.Key()] = e.Revision()
	}
	f.must(all.Stop())
	for _, n := range f.nodes {
		n.checkEnd(listed)
	}
}

// TestExpiringKeys runs folds beside WatchAll through restarts, cuts and outages, on buckets whose keys expire. The methods of
// member have the checks. The seeds are fixed: 1, 2 and so on, or from VIRTUAL_SEED on. The first tier has one kind of bucket.
func TestExpiringKeys(t *testing.T) {
	first := uint64(1)
	if os.Getenv("VIRTUAL_SEED") != "" {
		first = seedOf(t)
	}
	for _, name := range slices.Sorted(maps.Keys(loads)) {
		l := loads[name]
		if l.keys == nil {
			l.keys = fleetKeys
		}
		if l.ttls == nil {
			l.ttls = []string{""}
		}
		t.Run(name, func(t *testing.T) {
			if name != "per-key" {
				testkit.Long(t)
			}
			counts := map[string]int{}
			for n := range seeds() {
				seed, dir := first+uint64(n), t.TempDir()
				t.Run(fmt.Sprint(seed), func(t *testing.T) {
					bubble(t, func(t *testing.T) {
						newFleet(t, l, dir, seed, counts).play()
					})
				})
			}
			t.Log(counts)
			for _, what := range []string{"looks at rest", "rows that WatchAll has", "rows without NATS", "rows that went"} {
				if counts[what] == 0 && !t.Failed() {
					t.Errorf("no %s in any story", what)
				}
			}
		})
	}
}

// TestKeyRewrittenDuringCatchUp: a mirror returns with a row that is older than the TTL. The key's owner has been up all the
// time, and writes it again before the mirror has fetched the write before. The row must not go in between.
func TestKeyRewrittenDuringCatchUp(t *testing.T) {
	for _, name := range []string{"registry", "per-key"} {
		t.Run(name, func(t *testing.T) {
			dir, l := t.TempDir(), loads[name]
			bubble(t, func(t *testing.T) {
				f := newFleet(t, l, dir, 1, map[string]int{})
				defer f.stopServer()
				f.startServer()
				beat := func() {
					for id := range int64(20) {
						f.write(sessionKey("eu", id), strings.Join(l.ttls, ""), false)
					}
				}
				n := f.newMember("mirror")
				n.slow = true
				defer n.stop()
				n.start()
				beat()
				f.run(5)
				n.stop()
				for range 4 {
					beat()
					f.run(10)
				}
				n.start()
				time.Sleep(time.Second / 4)
				for _, id := range []int64{0, 1, 10} { // the mirror has fetched the first two
					f.write(sessionKey("eu", id), strings.Join(l.ttls, ""), false)
				}
				time.Sleep(5 * time.Second)
				f.run(1)
			})
		})
	}
}
