package shares

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

const lostLog, newLog = 100, 200

// waiting returns a node of the lost log. An empty scope is the whole bucket.
func waiting(name, scope string, applied uint64, edits ...func(*Node)) Node {
	n := Node{Name: name, Instance: name, State: Waits, Log: lostLog, Applied: applied}
	if scope != "" {
		n.Scope = testkit.Value(kv.ParseScope(scope))
	}
	n.LastRevision = applied
	n.LastWritten = int64(applied)

	for _, edit := range edits {
		edit(&n)
	}
	return n
}

func mayLack(n *Node)  { n.MayLack = true }
func drops(n *Node)    { n.Drops = true }
func inMemory(n *Node) { n.InMemory = true }
func loading(n *Node)  { n.Loading = true }
func witness(n *Node)  { n.Contact = &Contact{Ago: time.Minute} }

func in(state State) func(*Node) { return func(n *Node) { n.State = state } }

func surveyOf(nodes ...Node) Survey {
	log := kv.LogInfo{Created: time.Unix(0, newLog), ServerTime: time.Unix(0, 1000), Last: 50}
	return Survey{Nodes: nodes, Log: log, RosterAge: time.Hour}
}

// logAt returns the log of surveyOf with another last revision.
func logAt(last uint64) kv.LogInfo {
	log := surveyOf().Log
	log.Last = last
	return log
}

func regionOf(scope string) Region { return testkit.Value(ParseRegion(scope)) }

func wantNames(t *testing.T, what string, nodes []Node, want ...string) {
	t.Helper()
	if got := Names(nodes); !slices.Equal(got, want) {
		t.Errorf("%s: got the nodes %q, want %q", what, got, want)
	}
}

func TestOwners(t *testing.T) {
	for name, c := range map[string]struct {
		nodes []Node
		want  []string
	}{
		"the furthest":    {[]Node{waiting("a", "", 5), waiting("b", "", 9)}, []string{"b"}},
		"equally far":     {[]Node{waiting("a", "x.", 9), waiting("b", "", 9)}, []string{"b", "a"}},
		"older but wider": {[]Node{waiting("a", "", 5), waiting("b", "x.", 9)}, []string{"b", "a"}},
		"two cover a third": {
			[]Node{waiting("a", "x.,y.", 5), waiting("b", "x.", 9), waiting("c", "y.", 7)}, []string{"b", "c"},
		},
		"not in memory or loading": {
			[]Node{waiting("a", "", 5), waiting("b", "", 9, inMemory), waiting("c", "", 9, loading)}, []string{"a"},
		},
		"not one that follows": {[]Node{waiting("a", "", 5), waiting("b", "", 9, in(Follows))}, []string{"a"}},
		"the complete twin":    {[]Node{waiting("a", "", 9, mayLack), waiting("b", "", 9)}, []string{"b"}},
		"the twin that keeps":  {[]Node{waiting("a", "", 9, drops), waiting("b", "", 9)}, []string{"b"}},
	} {
		wantNames(t, name, Divide(surveyOf(c.nodes...), Progress{}).Owners(), c.want...)
	}
}

func TestAPermitTakesItsKeysFromEveryShare(t *testing.T) {
	wide, narrow := waiting("wide", "", 5), waiting("narrow", "x.a.", 9)
	s := surveyOf(wide, narrow)
	s.Permitted = regionOf("x.")
	d := Divide(s, Progress{})

	wantNames(t, "owners", d.Owners(), "wide")
	if got := d.Others(wide).String(); got != "x." {
		t.Errorf("the wide node leaves %q alone, want x.", got)
	}
}

func TestInsteadOfPrefersAnOwnerOfTheSameKeys(t *testing.T) {
	stale := waiting("stale", "x.", 3)
	d := Divide(surveyOf(stale, waiting("other", "y.", 9), waiting("fresh", "x.", 5)), Progress{})
	if got, _ := d.InsteadOf(stale); got.Name != "fresh" {
		t.Errorf("got the node %q, want fresh", got.Name)
	}
}

func TestRemainingAsksOneNodeOfEachKind(t *testing.T) {
	own := waiting("own", "x.", 9)
	rejects := func(n *Node) { n.Rejected = 1 }
	d := Divide(surveyOf(
		own, waiting("twin", "x.", 9, rejects), waiting("stale", "x.", 3),
		waiting("y1", "y.", 7), waiting("y2", "y.", 7), waiting("y3", "y.", 7, rejects), waiting("wide", "", 5),
	), Progress{})

	var got []string
	for _, c := range d.Remaining(own) {
		got = append(got, c.Name+" without "+c.Others.String())
	}
	want := []string{"y1 without " + noKeys, "y3 without " + noKeys, "wide without x.,y."}
	if !slices.Equal(got, want) {
		t.Errorf("got the claims %q, want %q", got, want)
	}
}

func TestAnEquallyFarNodeThatOutranksTheOwnOneRemains(t *testing.T) {
	own, tenant := waiting("own", "", 9, mayLack), waiting("tenant", "x.", 9)
	s := surveyOf(own, tenant)
	progress := Divide(s, Progress{}).Begin(own, Region{})
	progress.Finish(own, logAt(0))

	d := Divide(s, progress)
	if claims := d.Remaining(own); len(claims) != 1 || d.IsDone(tenant) {
		t.Errorf("got the claims %+v, and the tenant done: %t; want its claim, and false", claims, d.IsDone(tenant))
	}
}

func TestReleasedLeavesOutTheScopesWithoutAWitness(t *testing.T) {
	d := Divide(surveyOf(waiting("x", "x.", 9, witness), waiting("y", "y.", 9), waiting("wide", "", 5)), Progress{})
	if got := d.Released(d.Vouched()).String(); got != "x." {
		t.Errorf("got the scope %q, want x.", got)
	}
}

func TestReleasedHasTheScopeOfANodeThatIsDoneAndGone(t *testing.T) {
	gone := waiting("x", "x.", 9, witness)
	last := waiting("y", "y.", 9, witness)
	before := Divide(surveyOf(gone, last), Progress{})
	progress := before.Begin(gone, before.Vouched())

	d := Divide(surveyOf(last), progress)
	if got := d.Released(d.Vouched()); got.Covers(gone.Scope) {
		t.Errorf("got the scope %q before x is done, want y. alone", got.String())
	}

	progress.Finish(gone, logAt(0))
	d = Divide(surveyOf(last), progress)
	if got := d.Released(d.Vouched()); !got.Covers(gone.Scope) || !got.Covers(last.Scope) {
		t.Errorf("got the scope %q, want x. and y.", got.String())
	}

	d.Log.Retention.MaxAge = time.Minute
	d.Progress.Finish(gone, d.Log)
	if got := d.Released(d.Vouched()); got.Covers(gone.Scope) {
		t.Errorf("got the scope %q on a bucket that can evict the rows of x, want y. alone", got.String())
	}

	d = Divide(Survey{Nodes: []Node{last, waiting("narrow", "x.a.", 5)}, Log: d.Log}, d.Progress)
	if got := d.Released(d.Vouched()); got.Covers(gone.Scope) {
		t.Errorf("got the scope %q, want none of the keys that only x would keep", got.String())
	}

	d = Divide(Survey{Nodes: []Node{last, waiting("wide", "", 5)}, Log: d.Log}, d.Progress)
	if got := d.Released(d.Vouched()); !got.Covers(gone.Scope) {
		t.Errorf("got the scope %q while an older node waits for the rows of x, want x. too", got.String())
	}
}

// history is a sequence of writes. That at index i has the revision i+1, and a delete has the value 0.
type history []struct {
	key   string
	value int
}

// at returns the rows of a scope at a revision.
func (h history) at(scope kv.Scope, revision uint64) map[string]int {
	rows := map[string]int{}
	for _, w := range h[:revision] {
		if scope.Contains(w.key) {
			rows[w.key] = w.value
		}
	}
	maps.DeleteFunc(rows, func(_ string, value int) bool { return value == 0 })
	return rows
}

// An operator runs the command on random nodes. Runs are killed, and nodes are shut down and started between them.
// Whenever a run would write the permit, the re-created bucket must have each key as of its furthest node.
func TestAnyOrderOfRunsGivesTheFurthestRows(t *testing.T) {
	scopes := []string{"", "a.", "a.", "b.", "a.x.", "a.,b.", "b.,c."}
	keys := []string{"a.x.1", "a.x.2", "a.y.1", "b.1", "b.2", "c.1", "d.1"}
	recovered := 0

	for seed := range testkit.Seeds(t, 3000) {
		random := rand.New(rand.NewPCG(seed, 0))
		h := make(history, 30)
		for i := range h {
			h[i].key = keys[random.IntN(len(keys))]
			h[i].value = (i + 1) * min(random.IntN(3), 1)
		}

		var nodes []Node
		want := map[string]int{}
		for i := range 1 + random.IntN(5) {
			nodes = append(nodes, waiting(fmt.Sprint("n", i), scopes[random.IntN(len(scopes))], 10+5*random.Uint64N(5)))
		}
		for _, key := range keys {
			var furthest uint64
			for _, n := range nodes {
				if n.Scope.Contains(key) {
					furthest = max(furthest, n.Applied)
				}
			}
			if value := h.at(kv.AllKeys(), furthest)[key]; value != 0 {
				want[key] = value
			}
		}

		got, isPermitted := operate(random, h, nodes)
		if !isPermitted {
			continue
		}
		recovered++
		if !maps.Equal(got, want) {
			t.Fatalf("with the nodes %+v, the bucket has %v, want %v", nodes, got, want)
		}
	}
	if recovered == 0 {
		t.Error("no seed has ended with a permit, want most")
	}
}

// operate plays the runs, and returns the bucket's rows. All nodes are up for the first run that writes, and the last.
func operate(random *rand.Rand, h history, nodes []Node) (bucket map[string]int, isPermitted bool) {
	bucket = map[string]int{}
	var progress Progress
	missing := func(c Claim) map[string]int {
		rows := h.at(c.Scope, c.Applied)
		maps.DeleteFunc(rows, func(key string, _ int) bool { return c.Others.Contains(key) || bucket[key] != 0 })
		return rows
	}

	for range 200 {
		isDown := func(Node) bool { return progress.Format != 0 && random.IntN(4) == 0 }
		up := slices.DeleteFunc(slices.Clone(nodes), isDown)
		if len(up) == 0 {
			continue
		}
		own, d := up[random.IntN(len(up))], Divide(surveyOf(up...), progress)
		if risks := d.Risks(); !d.HasShare(own) || len(risks.Gone)+len(risks.Late) > 0 {
			continue
		}

		progress = d.Begin(own, Region{})
		rows := missing(Claim{own, d.Others(own)})
		isKilled := random.IntN(3) == 0
		for _, key := range slices.Sorted(maps.Keys(rows)) {
			if !isKilled || random.IntN(2) == 0 {
				bucket[key] = rows[key]
			}
		}
		if isKilled {
			continue
		}
		progress.Finish(own, logAt(0))

		lacksRows := func(c Claim) bool { return len(missing(c)) > 0 }
		if len(up) == len(nodes) && !slices.ContainsFunc(Divide(d.Survey, progress).Remaining(own), lacksRows) {
			return bucket, true
		}
	}
	return bucket, false
}
