package judge

import (
	"slices"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// story is a small life in which nothing is wrong, and each check has a case. Its records have names, so that a test can
// falsify one.
type story struct {
	records map[string]*record.Record
	buckets Buckets

	now     time.Time
	process string
	// edge is the bucket, which the process follows without delay.
	edge     map[string]record.Row
	revision uint64
}

const (
	busyKey  = "item.busy.0"
	briefKey = "item.brief.0"

	revivedKey = record.GonePrefix + "0"
)

func honestStory() *story {
	s := &story{records: map[string]*record.Record{}, edge: map[string]record.Row{}, now: time.Unix(1e9, 0)}
	s.plain("first value", record.Row{Key: busyKey, Stamp: "first"})
	s.plain("counter", record.Row{Key: record.CounterKey, Stamp: "zero"})
	s.plain("outside", record.Row{Key: record.OutsideKey, Stamp: "outside"})
	s.start("n-1")
	s.tellCalls()
	s.tellFaults()
	s.buckets = Buckets{record.Edge: s.edge, record.Control: {}}
	s.tellElections()
	s.add("first hold", record.Held).Process = "n-2"
	s.add("second hold", record.Held)
	s.tellRegistry()
	s.tellEmptyStart()
	s.tellCompaction()
	for _, a := range answers {
		r := s.add(a.claim, record.Saw)
		r.Question, r.Answer = a.question, a.want
	}
	return s
}

func (s *story) tellRegistry() {
	name := record.Row{Key: record.NameKey, Rev: 5}
	s.buckets[record.Tunnels] = map[string]record.Row{name.Key: name}
	s.add("watched", record.Watched).Wrote = []record.Row{name}
	s.add("removed", record.MarkerRemoved).Wrote = []record.Row{{Key: "tunnel.guest.0"}}
	call := s.add("registry sync", record.RegistrySync)
	call.View = &record.View{Start: s.tick(), End: s.tick(), Rows: []record.Row{name}}
}

func (s *story) tellCompaction() {
	revived := record.Row{Key: revivedKey, Stamp: "revived"}
	s.plain("revival", revived)

	call := s.add("compaction", record.Compaction)
	call.Markers = &record.Markers{Bucket: record.Edge, Before: 10}
	call.Wrote = []record.Row{revived}
}

func (s *story) tellCalls() {
	s.call("put", record.Write, s.store(record.Row{Key: busyKey, Stamp: "put"}))
	s.add("apply", record.Apply).Revisions = []uint64{s.revision}
	for _, stamp := range []string{"first batch", "second batch"} {
		var rows []record.Row
		for _, key := range record.BatchKeys {
			rows = append(rows, s.store(record.Row{Key: key, Stamp: stamp}))
		}
		s.call(stamp, record.Commit, rows...)
	}
	s.add("next apply", record.Apply).Revisions = []uint64{s.revision - 1, s.revision}

	s.plain("waited for", record.Row{Key: busyKey, Stamp: "waited for"})
	s.call("wait applied", record.WaitApplied).Revision = s.revision
	s.plain("before sync", record.Row{Key: busyKey, Stamp: "before sync"})
	s.call("sync", record.Sync)

	for _, stamp := range []string{"first update", "second update"} {
		old := s.edge[record.CounterKey].Rev
		s.call(stamp, record.Write, s.store(record.Row{Key: record.CounterKey, Stamp: stamp})).Revision = old
	}
	conflict := s.add("conflict", record.Write)
	conflict.Wrote, conflict.Err, conflict.Refused = []record.Row{{Key: record.CounterKey, Stamp: "conflict"}}, "conflict", true

	s.call("create", record.Write, s.store(record.Row{Key: briefKey, Stamp: "create"}))
	s.add("deleting", record.Deleting).Wrote = []record.Row{{Key: briefKey, Deleted: true}}
	s.call("delete", record.Write, s.store(record.Row{Key: briefKey, Deleted: true}))

	s.plain("invalid", record.Row{Key: record.BadKey, Invalid: true})
	s.call("rejection", record.Look).View.Rejected = []string{record.BadKey}
	s.plain("correction", record.Row{Key: record.BadKey, Deleted: true})

	s.plain("deployment", record.Row{Key: record.DeployKeys[0], Stamp: "deployment"})
	s.add("fleet wait", record.FleetWait)
	after := s.call("after the wait", record.Look).View
	after.StrictlyReady, after.Rendered = true, []record.Row{s.edge[record.DeployKeys[0]]}
	s.call("last look", record.Look)
	pair := []record.Row{{Key: "left.0", Rev: 1, Stamp: "pair"}, {Key: "right.0", Rev: 2, Stamp: "pair"}}
	gone := record.Row{Key: "left.gone", Rev: 3, Deleted: true}
	ahead := record.Row{Key: "left.ahead", Rev: s.revision + 1, Stamp: "ahead"}
	*s.pairs() = record.Pairs{Tables: pair, Map: append(slices.Clone(pair), gone, ahead)}
}

func (s *story) tellFaults() {
	s.plain("while down", record.Row{Key: busyKey, Stamp: "while down"})
	s.start("n-2")

	cut := s.add("cut", record.CutOff)
	s.start("n-3")
	s.call("look while cut", record.Look).View.WatchUp = false
	cut.End = s.tick()
}

// tellEmptyStart has another node, which is in memory, start while a server is faulty.
func (s *story) tellEmptyStart() {
	s.process = "m-1"
	fault, started := s.add("outage", record.ServerFault), s.add("start in memory", record.Started)
	started.Node, started.Scope, started.InMemory = "m", record.NarrowScope, true
	s.add("ready and empty", record.Ready).View = &record.View{
		Start: s.tick(), End: s.tick(), Empty: true, Rows: []record.Row{{Key: busyKey}},
	}
	fault.End = s.tick()
	s.call("look once loaded", record.Look).View.Durable = 0
}

func (s *story) tellElections() {
	s.order("before any leader", record.NoTerm, true)
	s.campaign("first")
	s.order("of the first leader", "first", true)
	s.order("without a term", record.NoTerm, false)
	s.campaign("second")
	s.order("of the old leader", "first", false)
	s.order("of the second leader", "second", true)
}

func (s *story) tick() time.Time {
	s.now = s.now.Add(10 * time.Millisecond)
	return s.now
}

func (s *story) add(name string, kind record.Kind) *record.Record {
	s.records[name] = &record.Record{Kind: kind, Node: "n", Process: s.process, Start: s.tick(), End: s.tick()}
	return s.records[name]
}

func (s *story) store(row record.Row) record.Row {
	s.revision++
	row.Rev = s.revision
	if row.Deleted || row.Invalid {
		delete(s.edge, row.Key)
	} else {
		s.edge[row.Key] = row
	}
	return row
}

func (s *story) plain(name string, row record.Row) {
	s.add(name, record.PlainWrite).Wrote = []record.Row{s.store(row)}
}

// call adds a record with a view of the bucket as it is now.
func (s *story) call(name string, kind record.Kind, wrote ...record.Row) *record.Record {
	r := s.add(name, kind)
	r.Wrote = wrote
	r.View = &record.View{Start: s.tick(), End: s.tick(), Cursor: s.revision, Durable: s.revision, Hydrated: true, WatchUp: true, Heartbeat: s.now}
	for _, key := range append(slices.Clone(record.ViewKeys), briefKey) {
		row := record.Row{Key: key}
		stored := s.edge[key]
		if record.NarrowScope.Has(key) {
			row.Rev, row.Stamp, row.Hooked, row.Peeked = stored.Rev, stored.Stamp, stored.Rev, stored.Stamp
		}
		r.View.Rows = append(r.View.Rows, row)
	}
	return r
}

func (s *story) start(process string) {
	s.process = process
	s.add("start of "+process, record.Started).Scope = record.NarrowScope
	s.call("load of "+process, record.Load)
	s.call("ready "+process, record.Ready)
}

func (s *story) campaign(term string) {
	r := s.add(term+" campaign", record.Campaign)
	r.Term, r.View = term, &record.View{}
	for _, row := range s.buckets[record.Control] {
		r.View.Rows = append(r.View.Rows, row)
	}
}

func (s *story) order(name, term string, stored bool) {
	r := s.add(name, record.Order)
	r.Term, r.Wrote = term, []record.Row{{Key: "order." + term + "." + name, Stamp: name}}
	if stored {
		s.storeOrder(name)
	} else {
		r.Err, r.Refused = "fenced out", true
	}
}

func (s *story) storeOrder(name string) {
	r := s.records[name]
	s.revision++
	r.Err, r.Refused, r.Wrote[0].Rev = "", false, s.revision
	s.buckets[record.Control][r.Wrote[0].Key] = r.Wrote[0]
}

// row returns a row in the view of a record.
func (s *story) row(name, key string) *record.Row {
	rows := s.records[name].View.Rows
	return &rows[slices.IndexFunc(rows, func(row record.Row) bool { return row.Key == key })]
}

// pairs returns the followed tables and their map in the last look.
func (s *story) pairs() *record.Pairs { return &s.records["last look"].View.Pairs }

// showEarlier has the view of one record show a key as another record has written it.
func (s *story) showEarlier(name, writer string) {
	written := s.records[writer].Wrote[0]
	row := s.row(name, written.Key)
	row.Rev, row.Stamp, row.Hooked = written.Rev, written.Stamp, max(row.Hooked, written.Rev)
}

func (s *story) judge() []Result {
	var records []record.Record
	for _, r := range s.records {
		records = append(records, *r)
	}
	return History(records, s.buckets)
}
