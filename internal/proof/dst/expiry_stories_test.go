package dst

import (
	"time"

	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

var (
	anHour    = kvtest.Limits{MaxAge: time.Hour}
	ttls      = kvtest.Limits{AllowTTL: true}
	continues = runtime.RepairOptions{Mode: runtime.RepairContinue}
)

// agedOut lets a fold with sessions miss a write and a delete, which age out with the rows that it has. The sleeps of all stories are virtual.
func agedOut(w *world) {
	w.write("s.1", "s.2", "s.3", "n.unread")
	w.follow()
	w.write("-s.2", "s.4")
	time.Sleep(2 * time.Hour)
	w.write("s.3", "s.5")
}

// expiryStories cover rows that expire without a marker, and folds that continue without an artifact. Keys s.N are sessions.
var expiryStories = []*story{
	{name: "a mirror resumes after its cursor aged out", tables: sessions, limits: anHour, before: agedOut},
	{name: "a mirror re-lists where the watcher ignores OnGap", tables: sessions, limits: anHour, ignoresOnGap: true, plans: "relist", before: agedOut},
	{
		name: "rows age out under a mirror", tables: sessions, limits: anHour,
		before: func(w *world) {
			w.write("s.1", "s.2")
			w.follow()
			time.Sleep(time.Hour - 3*lookEvery - 8*time.Second) // follow took three looks
			w.write("s.3")
		},
		then: steps(func(w *world) { w.write("s.2") }),
	},
	{
		name: "TTLs end while a mirror is away and while it runs", tables: sessions, limits: ttls,
		before: func(w *world) {
			w.write("s.1", "s.2 for 2m", "s.3 for 3m23s", "s.4 for 2m")
			w.follow()
			w.write("s.4")
			time.Sleep(3 * time.Minute)
		},
		then: steps(func(w *world) { w.write("s.5 for 2s", "s.6 for 1h") }),
	},
	{
		name: "a mirrored row was replaced by a message that has expired", tables: sessions, limits: ttls,
		before: func(w *world) {
			w.write("s.1", "s.2", "s.3")
			w.follow()
			w.write("s.2 for 5s", "s.4")
			time.Sleep(time.Minute)
		},
	},
	{
		name: "a size limit evicts while a mirror is away and while it runs", tables: sessions, limits: kvtest.Limits{MaxMessages: 2},
		before: func(w *world) {
			w.write("s.1", "s.2")
			w.follow()
			w.write("s.3", "s.2", "s.4")
		},
		then: steps(func(w *world) { w.write("s.5") }),
	},
	{
		name: "other keys evict the rows of a mirror of a prefix", tables: sessions, limits: kvtest.Limits{MaxMessages: 3}, scope: []string{"s."},
		before: func(w *world) {
			w.write("s.1", "s.2", "x.1")
			w.follow()
			w.write("s.3")
		},
		then: steps(func(w *world) { w.write("x.2") }),
	},
	{
		name: "a mirrored row is replaced by a message that expires behind a slow watch", tables: sessions, limits: ttls,
		// The gap looks like that of any overwritten key, so its audit is not urgent.
		repair: runtime.RepairOptions{AuditEvery: 20 * time.Second},
		before: func(w *world) {
			w.write("s.1", "s.2")
			w.follow()
			w.write("s.3")
		},
		during: func(w *world) {
			w.arm(kvtest.Fault{At: kvtest.PointNext, Skip: 1, Delay: 3 * time.Second, Do: func(*kvtest.Log) { w.write("s.2 for 2s", "s.4") }})
		},
	},
	{
		name: "older values return to a mirror", tables: sessions, limits: ttls, history: 3,
		before: func(w *world) {
			w.write("s.1", "s.1 for 2m", "s.2", "s.3 for 2m")
			w.follow()
			time.Sleep(3 * time.Minute)
		},
		then: steps(func(w *world) { w.write("s.2 for 2s") }),
	},
	{
		name: "the first load of a mirror is overtaken", tables: sessions, limits: kvtest.Limits{MaxMessages: 3}, emptySource: true,
		before: func(w *world) { w.write("s.1", "s.2", "s.3") },
		during: func(w *world) { w.deliver(1, func(*kvtest.Log) { w.write("s.4", "s.5") }) },
	},
	{
		name: "both kinds of table expired, restored", tables: routes | sessions, plans: "restore",
		limits: kvtest.Limits{Evicts: true, AllowTTL: true},
		before: func(w *world) {
			w.write("n.old", "n.dead", "s.1", "s.2")
			w.follow()
			w.write("-n.dead", "n.gap", "s.2", "s.3 for 2s")
			w.publish("a")
			w.log.EvictTo(7)
			w.write("n.new")
		},
	},
	{
		name: "both kinds of table expired, continued", tables: routes | sessions, limits: evicts, repair: continues,
		plans: "continue", pending: kv.AuditListing, marks: "route.n.dead",
		before: func(w *world) {
			w.write("n.old", "n.dead", "s.1", "s.2")
			w.follow()
			w.write("-n.dead", "n.gap", "s.2")
			w.log.EvictTo(7)
		},
		then: steps(func(w *world) { w.write("n.old") }),
	},
	{
		name: "a gap under an open watch, continued", tables: routes, limits: evicts, repair: continues,
		pending: kv.AuditListing, marks: "route.n.dead route.n.gap route.n.old",
		before: func(w *world) {
			w.write(seen...)
			w.follow()
			w.write(unseen[:4]...)
		},
		during: func(w *world) { w.deliver(1, func(l *kvtest.Log) { l.EvictTo(6) }) },
	},
	{
		name: "a first node with an empty source", tables: routes, limits: evicts, emptySource: true, plans: "relist", pending: kv.AuditListing,
		before: func(w *world) {
			w.write("n.old", "n.a", "n.b", "n.c")
			w.log.EvictTo(2)
		},
	},
}

func steps(s ...func(w *world)) []func(w *world) { return s }
