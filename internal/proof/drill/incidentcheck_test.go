//go:build unix

package drill

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	storelayout "github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// This file compares the bucket and the nodes with the model. The busy writer must be stopped for that.

// origins returns the origin of each row that a store serves. For a rejected value, that is the last good one.
func (in *incident) origins(g store.Getter) map[string]string {
	all := map[string]string{}
	testkit.Must(in, store.EachRow(in.ctx(), g, kv.AllKeys(), func(key string, r store.Record) (bool, error) {
		if r.Rejected {
			accepted, err := storelayout.Accepted(g, key)
			if err != nil || accepted == nil {
				return true, err
			}
			if r, err = store.ParseRecord(accepted); err != nil {
				return false, err
			}
		}
		all[strings.Clone(key)] = originOf(r.Value)
		return true, nil
	}))
	return all
}

func (in *incident) served(m *member) map[string]string {
	snap := testkit.Value(m.db.Snapshot())
	defer func() { testkit.Must(in, snap.Close()) }()
	return in.origins(snap.Raw())
}

// stored returns the origin of each value in the hub's bucket.
func (in *incident) stored() map[string]string {
	all := map[string]string{}
	for e, err := range in.bucket.Scan(in.ctx(), kv.AllKeys()) {
		testkit.Must(in, err)
		if e.Op == kv.OpPut && !kv.Reserved(e.Key) {
			all[strings.Clone(e.Key)] = originOf(e.Value)
		}
	}
	return all
}

// safetyCopy returns the rows of the safety copy that fold status names for a node, or nil.
func (in *incident) safetyCopy(m *member) map[string]string {
	var status struct {
		Targets []struct {
			Report struct {
				Folds []struct {
					SafetyCopy struct{ Path string } `json:"safety_copy"`
				}
			}
		}
	}
	out, _ := m.region.shell.try("fold status --json --timeout 1m " + shell.Quote(m.dir)) // a stopped node fails it
	testkit.Must(in, json.Unmarshal([]byte(out), &status))

	path := status.Targets[0].Report.Folds[0].SafetyCopy.Path
	if path == "" {
		return nil
	}
	s := testkit.Value(pebblestore.Kind().Open(path))
	defer func() { testkit.Must(in, s.Close()) }()
	return in.origins(s)
}

// awaitRows waits until a node serves the changes that are certain, apart from rejected ones.
func (in *incident) awaitRows(m *member) {
	in.Helper()
	var wrong []string
	err := testkit.Poll(testkit.Context(in), func() bool {
		served := in.served(m)
		wrong = nil
		for key, c := range in.certain {
			if m.covers(key) && !c.isRejected() && served[key] != c.origin {
				wrong = append(wrong, fmt.Sprintf("%s = %q, want %v", key, served[key], c))
			}
		}
		return len(wrong) == 0
	})
	if err != nil {
		in.Fatalf("%s serves %s", m.name, strings.Join(wrong, "; "))
	}
}

// hasHotRows reports whether a node has the last values of the busy writer's keys.
func (in *incident) hasHotRows(m *member) bool {
	served := in.served(m)
	return !slices.ContainsFunc(tenants, func(tenant string) bool {
		key := keyOf(tenant, hotDomain)
		return m.covers(key) && served[key] != in.certain[key].origin
	})
}

// keys returns all keys that were ever written, in order.
func (in *incident) keys() []string { return slices.Sorted(maps.Keys(in.history)) }

// wantAllChanges checks that a node serves the newest change of each key that any store had.
func (in *incident) wantAllChanges(m *member) {
	in.Helper()
	served := in.served(m)
	for _, key := range in.keys() {
		want := in.newest(key, in.storesFor(m.region))
		if m.covers(key) && served[key] != want.origin && !in.mayLack(m, key, want, served[key]) {
			in.Errorf("%s serves %s = %q, want %v", m.name, key, served[key], want)
		}
	}
}

// wantAllStored is wantAllChanges for the bucket.
func (in *incident) wantAllStored() {
	in.Helper()
	stored := in.stored()
	for _, key := range in.keys() {
		if want := in.newest(key, in.members); !in.isStored(key, want, stored[key]) {
			in.Errorf("the bucket has %s = %q, want %v", key, stored[key], want)
		}
	}
}

// wantTrueWarning checks that a node warns of lost changes only if it has lost some, and that it has a copy of those.
func (in *incident) wantTrueWarning(m *member) {
	in.Helper()
	var c *runtime.SafetyCopyStatus
	in.awaitNode(m, "has counted its changes", func(s runtime.Status) bool {
		c = s.SafetyCopy
		return c == nil || !c.Pending
	})

	if len(m.lost) > 0 {
		m.mayWarn = true
		copied := in.safetyCopy(m)
		for key, want := range m.lost {
			if copied == nil || copied[key] != want.origin {
				in.Errorf("the safety copy of %s has %s = %q, want the lost %v", m.name, key, copied[key], want)
			}
		}
		clear(m.lost)
	}
	m.mayWarn = m.mayWarn || (c != nil && c.Further && in.hadOverwrittenRow(m))
	if c != nil && (c.Further || c.Error != "") && !m.mayWarn {
		in.Errorf("%s warns of its safety copy %+v, want no warning", m.name, *c)
	}
}

// hadOverwrittenRow reports whether a node had a lost row that no following node had, and that was written again after
// the loss. The node can't tell whether that write has gone by an older value, as a Mutate would.
func (in *incident) hadOverwrittenRow(m *member) bool {
	for key, c := range m.has {
		isLost := c.origin != "" && (in.kind != restored || c.number > in.backedUpTo)
		followerHad := func(other *member) bool { return other.wasFollowing && other.has[key] == c }
		if isLost && in.certain[key].number > in.lostAt && !slices.ContainsFunc(in.members, followerHad) {
			return true
		}
	}
	return false
}

// wantRecovered checks the end of a correct recovery, on the bucket and on all nodes that are not down.
func (in *incident) wantRecovered() {
	in.Helper()
	in.admit(in.waiting()...)
	in.awaitOutcome()
	for _, m := range in.running() {
		in.awaitNode(m, "follows the bucket", in.hasRecovered)
		in.wantAllChanges(m)
		in.wantTrueWarning(m)
	}
	if in.kind != evicted {
		in.wantAllStored()
	}
}

// wantNothingDestroyed checks that the newest change of each key is in effect, is in a safety copy that a node's status
// names, or is still on a node about which the operator is told. No node may be down.
func (in *incident) wantNothingDestroyed() {
	in.Helper()
	stored := in.stored()
	served, copied := map[*member]map[string]string{}, map[*member]map[string]string{}
	for _, m := range in.running() {
		served[m] = in.served(m)
		if m.db.Status().SafetyCopy != nil {
			copied[m] = in.safetyCopy(m)
		}
	}

	// fold confirm tells the operator to compare the nodes afterwards, since each keeps its newer values.
	var compared string
	if in.kind == evicted {
		for _, r := range in.regions {
			out, _ := r.shell.try("fold verify --fleet --bucket edge")
			compared += out
		}
	}

	// A node that is not well says so in its status, whatever it serves.
	well := map[*member]bool{}
	for _, m := range in.running() {
		well[m] = in.hasRecovered(m.db.Status())
	}

	fates := map[string]int{}
	for _, key := range in.keys() {
		for _, r := range in.regions {
			stores := in.storesFor(r)
			want := in.newest(key, stores)
			if want.number == 0 {
				continue
			}

			holds := func(m *member) bool { return m.covers(key) && served[m][key] == want.origin }
			agrees := func(m *member) bool { return well[m] && m.region == r && holds(m) }
			contradicts := func(m *member) bool {
				isWrong := m.covers(key) && !holds(m) && !in.mayLack(m, key, want, served[m][key])
				return well[m] && m.region == r && isWrong
			}
			// After an eviction, the bucket lacks a key whether or not it was deleted before.
			isStored := stored[key] == want.origin && (in.kind != evicted || want == in.certain[key])
			isServed := isStored || slices.ContainsFunc(in.members, agrees)

			hasCopy := func(m *member) bool {
				return m.has[key] == want && copied[m] != nil && copied[m][key] == want.origin
			}
			reports := func(m *member) bool {
				return m.has[key] == want && holds(m) && (!well[m] || strings.Contains(compared, key))
			}

			switch {
			case isServed && !slices.ContainsFunc(in.members, contradicts):
				fates["in effect"]++
			case slices.ContainsFunc(stores, hasCopy):
				fates["in a safety copy"]++
			case slices.ContainsFunc(stores, reports):
				fates["on a node that reports it"]++
			default:
				in.Errorf("%v of %s is destroyed; want it in effect, in a safety copy or reported", want, key)
			}
		}
	}
	in.Logf("the newest changes are: %v", fates)
}
