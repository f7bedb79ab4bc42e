package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/proof/life/record"
)

func TestAnHonestLifePasses(t *testing.T) {
	for _, r := range honestStory().judge() {
		if r.Cases == 0 || len(r.Findings) > 0 {
			t.Errorf("%s, %s: %d cases, and the findings %q", r.Subject, r.Claim, r.Cases, r.Findings)
		}
	}
}

func TestAnEmptyLifeHasNoCases(t *testing.T) {
	for _, r := range History(nil, nil) {
		if r.Cases > 0 {
			t.Errorf("%s, %s: %d cases", r.Subject, r.Claim, r.Cases)
		}
	}
}

func tearBatch(s *story)    { s.showEarlier("last look", "first batch") }
func keepTheName(s *story)  { s.records["first hold"].End = s.tick() }
func oldOwnedRow(s *story)  { s.row("registry sync", record.NameKey).Rev-- }
func beReadyEarly(s *story) { s.showEarlier("ready n-2", "before sync") }

// lies falsify the honest story. Each names the beginning of the claim whose check must notice.
var lies = []struct {
	name, claim string
	tell        func(*story)
}{
	{"a row ahead of the hook", "hooks have returned", func(s *story) { s.row("sync", busyKey).Hooked-- }},
	{"a durable row is lost", "a restart finds", func(s *story) { s.showEarlier("load of n-2", "put") }},
	{"no Load", "Load runs once", func(s *story) { delete(s.records, "load of n-1") }},
	{"Apply out of order", "Load runs once", func(s *story) { slices.Reverse(s.records["next apply"].Revisions) }},
	{"an empty map", "a map that Follow", func(s *story) { s.pairs().Map = nil }},
	{"an old value in the map", "a map that Follow", func(s *story) { s.pairs().Map[1].Rev-- }},
	{"a deleted row in the map", "a map that Follow", func(s *story) { s.pairs().Tables = s.pairs().Tables[1:] }},
	{"a row deleted only in the map", "a map that Follow", func(s *story) { s.pairs().Map[0].Deleted = true }},
	{"half a batch in the map", "Follow gets a batch", func(s *story) { s.pairs().Map[0].Stamp = "next" }},
	{"a revision goes back", "no cursor or revision", func(s *story) { s.showEarlier("last look", "put") }},
	{"a row vanishes", "no cursor or revision", func(s *story) { s.row("last look", busyKey).Rev = 0 }},
	{"the cursor goes back", "no cursor or revision", func(s *story) { s.records["last look"].View.Cursor-- }},
	{"an old value after Put", "after a write", func(s *story) { s.showEarlier("put", "first value") }},
	{"an old Peek after Put", "after a write", func(s *story) { s.row("put", busyKey).Peeked = "first" }},
	{"no Peek after Put", "after a write", func(s *story) { s.row("put", busyKey).Peeked = "" }},
	{"no row after Create", "after a write", func(s *story) { s.row("create", briefKey).Rev = 0 }},
	{"an old value after Commit", "after Commit", func(s *story) { s.showEarlier("second batch", "first batch") }},
	{"an old value after WaitApplied", "after WaitApplied", func(s *story) { s.showEarlier("wait applied", "put") }},
	{"a read fails", "reads continue", func(s *story) { s.records["last look"].View.Err = "closed" }},
	{"an outage is not reported", "reads continue", func(s *story) { s.records["look while cut"].View.WatchUp = true }},
	{"a row after its delete", "a deleted row", func(s *story) { s.showEarlier("delete", "create") }},
	{"a marker is left", "a compaction removes", func(s *story) { s.records["compaction"].Markers.After++ }},
	{"a row goes with its marker", "a compaction keeps", func(s *story) { delete(s.edge, revivedKey) }},
	{"an invalid value is a row", "an invalid value", func(s *story) { s.showEarlier("rejection", "invalid") }},
	{"an invalid value is not listed", "an invalid value", func(s *story) { s.records["rejection"].View.Rejected = nil }},
	{"two Updates of one revision", "an Update replaces", func(s *story) {
		s.records["second update"].Revision = s.records["first update"].Revision
	}},
	{"a conflict is stored", "a refused write", func(s *story) { s.row("last look", record.CounterKey).Stamp = "conflict" }},
	{"a batch has a gap", "a batch is stored", func(s *story) { s.records["first batch"].Wrote[2].Rev++ }},
	{"half a batch is stored", "a batch is stored", func(s *story) { s.edge[record.BatchKeys[0]] = s.records["first batch"].Wrote[0] }},
	{"half a batch is shown", "a live fold shows", tearBatch},
	{"half a batch is shown after a catch-up has ended", "a live fold shows", func(s *story) {
		tearBatch(s)
		s.note(record.Behind, "put")
	}},
	{"an old value after Sync", "after Sync", func(s *story) { s.showEarlier("sync", "waited for") }},
	{"an old owned row after Sync", "Sync of the registry", oldOwnedRow},
	{"no owned row after Sync", "Sync of the registry", func(s *story) { s.records["registry sync"].View.Rows = nil }},
	{"a row outlives its marker", "Sync finds", func(s *story) { s.records["registry sync"].View.Rows = s.records["removed"].Wrote }},
	{"a row outside the scope", "no row outside", func(s *story) { s.showEarlier("last look", "outside") }},
	{"ready with old rows", "with NATS", beReadyEarly},
	{"ready in memory with old rows", "with NATS", func(s *story) {
		beReadyEarly(s)
		s.note(record.ServerFault, "load of n-2")
		s.records["start of n-2"].InMemory = true
	}},
	{"empty while NATS is well", "with NATS", func(s *story) { delete(s.records, "outage") }},
	{"empty, and silent on it", "an empty start", func(s *story) { s.records["ready and empty"].View.Empty = false }},
	{"empty after the load", "an empty start", func(s *story) { s.records["look once loaded"].View.Empty = true }},
	{"empty tables are rendered", "an empty start", func(s *story) {
		s.records["ready and empty"].View.Rendered = []record.Row{{Key: record.DeployKeys[0]}}
	}},
	{"never ready without NATS", "without NATS", func(s *story) { delete(s.records, "ready n-3") }},
	{"ready only once NATS is back", "without NATS", func(s *story) { s.records["ready n-3"].End = s.tick() }},
	{"a proxy lacks a deployment", "after fold wait, Render", func(s *story) {
		s.records["after the wait"].View.Rendered[0].Rev = 0
	}},
	{"a node lacks a deployment", "after fold wait, every", func(s *story) {
		s.row("after the wait", record.DeployKeys[0]).Rev = 0
	}},
	{"a later process lacks a deployment", "a strictly ready node", func(s *story) {
		s.records["look while cut"].View.StrictlyReady = true
		s.row("look while cut", record.DeployKeys[0]).Rev = 0
	}},
	{"a leader lacks earlier rows", "a new leader", func(s *story) { s.records["second campaign"].View.Rows = nil }},
	{"a write in flight lands after an election", "a new leader", func(s *story) {
		s.records["of the old leader"].Start = s.records["of the first leader"].Start
		s.storeOrder("of the old leader")
	}},
	{"an old leader writes", "no other writer", func(s *story) { s.storeOrder("of the old leader") }},
	{"two have the name", "no two processes", keepTheName},
	{"two have the name long after the registry was lost", "no two processes", func(s *story) {
		keepTheName(s)
		s.note(record.RegistryLost, "put")
	}},
	{"a writer needs no term", "no other writer", func(s *story) { s.storeOrder("without a term") }},
}

// note adds a record without a view at the time of another, in the same process.
func (s *story) note(kind record.Kind, at string) {
	r := s.records[at]
	s.records[string(kind)] = &record.Record{Kind: kind, Node: r.Node, Process: r.Process, Start: r.Start, End: r.End}
}

func findings(t *testing.T, s *story, claim string) []string {
	t.Helper()
	for _, r := range s.judge() {
		if strings.HasPrefix(r.Claim, claim) {
			return r.Findings
		}
	}
	t.Fatalf("no claim begins with %q", claim)
	return nil
}

func TestLiesAreFound(t *testing.T) {
	for _, lie := range lies {
		s := honestStory()
		lie.tell(s)
		if len(findings(t, s, lie.claim)) == 0 {
			t.Errorf("%s: the check %q finds nothing", lie.name, lie.claim)
		}
	}
}

func TestWrongAnswersAreFound(t *testing.T) {
	for _, a := range answers {
		s := honestStory()
		s.records[a.claim].Answer = "something else"
		if len(findings(t, s, a.claim)) != 1 {
			t.Errorf("the check %q does not find the wrong answer", a.claim)
		}
	}
}

func TestEachCheckHasALie(t *testing.T) {
	for _, c := range checks {
		found := false
		for _, lie := range lies {
			found = found || strings.HasPrefix(c.claim, lie.claim)
		}
		if !found {
			t.Errorf("no lie tests the check %q", c.claim)
		}
	}
}

func TestDocumentedExceptionsPass(t *testing.T) {
	for _, exception := range []struct {
		name, claim string
		lie, excuse func(*story)
	}{
		{"half a batch in the first load", "a live fold shows", tearBatch, func(s *story) { s.records["last look"].View.Hydrated = false }},
		{"half a batch in a long catch-up", "a live fold shows", tearBatch, func(s *story) { s.note(record.Behind, "after the wait") }},
		{"half a batch in a repair", "a live fold shows", tearBatch, func(s *story) { s.note(record.Repair, "after the wait") }},
		{"two have the name across a loss of the registry", "no two processes", keepTheName, func(s *story) { s.note(record.RegistryLost, "first hold") }},
		{"a lower revision in a new registry", "Sync of the registry", oldOwnedRow, func(s *story) { s.note(record.RegistryLost, "removed") }},
		{"old rows while a server is faulty", "with NATS", beReadyEarly, func(s *story) { s.note(record.ServerFault, "load of n-2") }},
		{"old rows after a time without progress", "with NATS", beReadyEarly, func(s *story) {
			s.records["ready n-2"].End = s.now.Add(time.Minute)
			delete(s.records, "cut")
		}},
	} {
		s := honestStory()
		exception.lie(s)
		exception.excuse(s)
		if found := findings(t, s, exception.claim); len(found) > 0 {
			t.Errorf("%s: %q", exception.name, found)
		}
	}
}
