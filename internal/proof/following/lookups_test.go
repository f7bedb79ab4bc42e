package following

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// TestLookupsEqualAScan compares each kind of lookup and each way to page with a scan of a map. Each seed takes all steps, in its own
// order. It runs on virtual time, so the row file stays behind a write until a step lets it catch up.
func TestLookupsEqualAScan(t *testing.T) {
	for seed := range testkit.Seeds(t, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newLookupNode(t, seed, vfs.Default).takeSteps() })
		})
	}
}

var lookupSteps = []struct {
	name string
	take func(*lookupNode)
}{
	{"writes", func(n *lookupNode) { n.write(10) }},
	{"a batch", (*lookupNode).writeBatch},
	{"a large row", (*lookupNode).putLarge},
	{"a rejected value", (*lookupNode).rejectAfterAUniqueValue},
	{"a crowd", (*lookupNode).growAndShrinkCrowd},
	{"purges", (*lookupNode).purgeAndErase},
	{"an old snapshot", (*lookupNode).checkOldSnapshot},
	{"writes during a match", (*lookupNode).writeDuringMatches},
	{"writes between pages", (*lookupNode).writeBetweenPages},
	{"bad tokens", (*lookupNode).checkTokens},
	{"a restart", (*lookupNode).restartBetweenPages},
	{"a deleted row file", (*lookupNode).deleteRowFile},
	{"a damaged row file", (*lookupNode).damageRowFile},
	{"unique turned on and off", func(n *lookupNode) { n.runOtherRelease(true, false) }},
	{"removed and redefined indexes", func(n *lookupNode) { n.runOtherRelease(n.r.IntN(2) == 0, true) }},
}

func (n *lookupNode) takeSteps() {
	n.start(runtime.Resident())
	n.write(40)
	n.settle()
	for _, i := range n.r.Perm(len(lookupSteps)) {
		n.t.Log("step:", lookupSteps[i].name)
		n.write(3)
		n.settle()
		n.touched = nil
		lookupSteps[i].take(n)
		n.catchUp()
		n.check(n.live())
		n.settle()
		n.check(n.live())
	}
	for _, name := range []string{
		"the file finds no row", "the file finds one row", "the file finds matches", "duplicates", "a stale row", "a large row",
		"a get seeks after a write", "a match seeks after a write", "a crowd needs a seek", "a long request needs a seek",
		"a write during a match", "the row of a token is deleted", "a token is refused",
	} {
		if n.seen[name] == 0 {
			n.t.Errorf("this case never came up: %s", name)
		}
	}
}

// lookupView is a table, and the rows that it should have.
type lookupView struct {
	name  string
	table *lf.ServiceTable
	rows  services
	live  bool
}

func (n *lookupNode) live() *lookupView {
	return &lookupView{fmt.Sprintf("live, settled %v", n.settled), &n.table, n.rows, true}
}

// requests returns some random requests, and some for the values that have just come or gone.
func (n *lookupNode) requests() (all []request) {
	for range 5 {
		all = append(all, someRequest(n.r))
	}
	for _, s := range n.touched[max(0, len(n.touched)-8):] {
		all = append(all, requestFor(n.r, s))
	}
	return all
}

func (n *lookupNode) check(v *lookupView) {
	for _, q := range n.requests() {
		n.checkGets(v, q)
		for _, m := range n.matchers(*v.table, q) {
			n.checkMatch(v, q, m)
		}
	}
	for _, l := range n.someListings() {
		n.checkPages(l, v, func(service) {})
	}
	if v.live {
		n.checkListsInMemory()
	}
}

func serviceOf[V proto.Message](row runtime.Row[lf.ServiceKey, V]) service {
	return service{asGenerated(row.Value), row.Stale != nil}
}

func servicesOf[V proto.Message](t *testing.T, rows iter.Seq2[runtime.Row[lf.ServiceKey, V], error]) (all []service) {
	for _, row := range rig.Collect(t, rows) {
		all = append(all, serviceOf(row))
	}
	return all
}

// seeks reports whether a lookup had to seek in the store.
func (n *lookupNode) seeks(lookup func()) bool {
	before := n.store.seeks.Load()
	lookup()
	return n.store.seeks.Load() > before
}

func (n *lookupNode) note(name string, happened bool) {
	if happened {
		n.seen[name]++
	}
}

// fileAnswers reports whether an ordinary lookup must do without a seek.
func (n *lookupNode) fileAnswers(v *lookupView) bool { return v.live && n.settled && !n.damaged }

func (q request) hasToken(s service) bool { return s.Token != nil && string(s.Token) == q.token }
func (q request) hasAlias(s service) bool {
	return q.alias != "" && slices.Contains(s.Aliases, q.alias)
}
func (q request) hasSlot(s service) bool { return s.Zone == q.zone && s.Rank == q.rank }

func (n *lookupNode) checkGets(v *lookupView, q request) {
	t, token := v.table, []byte(q.token)
	checkGet(n, v, q, "token", q.hasToken, func() (lf.ServiceRow, bool, error) { return t.GetByToken(n.ctx, token) })
	checkGet(n, v, q, "alias", q.hasAlias, func() (lf.ServiceRow, bool, error) { return t.GetByAlias(n.ctx, q.alias) })
	checkGet(n, v, q, "slot", q.hasSlot, func() (lf.ServiceRow, bool, error) { return t.GetBySlot(n.ctx, q.zone, q.rank) })
	if !v.live {
		return
	}
	peek := func(index string, selects func(service) bool) func(*lookedv1.Service, bool) {
		return func(got *lookedv1.Service, ok bool) {
			want := v.rows.scan(selects, inKeyOrder)
			if ok != (len(want) == 1) || ok != (got != nil) || ok && !proto.Equal(got, want[0].Service) {
				n.t.Fatalf("peek by %s of %v: %.200v, %v; the scan has %v", index, q, got, ok, want)
			}
		}
	}
	peek("token", q.hasToken)(t.PeekByToken(token))
	peek("alias", q.hasAlias)(t.PeekByAlias(q.alias))
	peek("slot", q.hasSlot)(t.PeekBySlot(q.zone, q.rank))
}

func checkGet[V proto.Message](n *lookupNode, v *lookupView, q request, index string, selects func(service) bool, get func() (runtime.Row[lf.ServiceKey, V], bool, error)) {
	want := v.rows.scan(selects, inKeyOrder)
	var got []service
	var err error
	sought := n.seeks(func() {
		row, ok, getErr := get()
		err = getErr
		if ok {
			got = append(got, serviceOf(row))
		}
	})
	right := err == nil && slices.EqualFunc(got, want, sameService)
	if len(want) > 1 {
		e, ok := errors.AsType[*runtime.NotUniqueError](err)
		right = ok && got == nil && e.More == (len(want) > runtime.MaxNotUniqueKeys) &&
			slices.EqualFunc(e.Keys, want[:min(len(want), runtime.MaxNotUniqueKeys)], func(k string, s service) bool { return k == s.key().String() })
	}
	if !right {
		n.t.Fatalf("%s: get by %s of %v: %v, %v; the scan has %v", v.name, index, q, got, err, want)
	}
	switch {
	case len(want) > 1:
		n.seen["duplicates"]++
	case len(want) == 1 && (want[0].stale || want[0].large()):
		n.note("a stale row", n.settled && want[0].stale)
		n.note("a large row", n.settled && want[0].large())
	case !n.fileAnswers(v):
		n.note("a get seeks after a write", v.live && sought)
	case sought:
		n.t.Fatalf("%s: the row file did not answer the get by %s of %v, which finds %v", v.name, index, q, want)
	default:
		n.note("the file finds no row", len(want) == 0)
		n.note("the file finds one row", len(want) == 1)
	}
}

// matcher is the match of one request in one index.
type matcher struct {
	index string
	fit   func(service) fit
	match func(...runtime.ReadOption) lf.ServiceRows
	peek  func() iter.Seq2[lf.ServiceKey, *lookedv1.Service]
}

// scan returns the rows that the match must yield.
func (m matcher) scan(rows services) []service {
	switch m.index { // these have stop_at_host
	case "label":
		return rows.matches(rows.atBestHost(m.fit, anyService))
	case "client":
		return rows.matches(rows.atBestHost(m.fit, func(s service) bool { return s.Clients != nil }))
	}
	return rows.matches(m.fit)
}

func (n *lookupNode) matchers(t lf.ServiceTable, q request) []matcher {
	type peeked = iter.Seq2[lf.ServiceKey, *lookedv1.Service]
	return []matcher{{
		"host", func(s service) fit { return fit{q.hostFit(s, false)} },
		func(o ...runtime.ReadOption) lf.ServiceRows { return t.MatchByHost(n.ctx, q.host, o...) },
		func() peeked { return t.PeekAllByHost(q.host) },
	}, {
		"label", func(s service) fit { return fit{q.hostFit(s, true), q.pathFit(s)} },
		func(o ...runtime.ReadOption) lf.ServiceRows { return t.MatchByLabel(n.ctx, q.host, q.path, o...) },
		func() peeked { return t.PeekAllByLabel(q.host, q.path) },
	}, {
		"url", func(s service) fit {
			if s.Zone != q.zone {
				return fit{-1}
			}
			return fit{q.hostFit(s, false), q.pathFit(s)}
		},
		func(o ...runtime.ReadOption) lf.ServiceRows { return t.MatchByURL(n.ctx, q.zone, q.host, q.path, o...) },
		func() peeked { return t.PeekAllByURL(q.zone, q.host, q.path) },
	}, {
		"path", func(s service) fit { return fit{q.pathFit(s)} },
		func(o ...runtime.ReadOption) lf.ServiceRows { return t.MatchByPath(n.ctx, q.path, o...) },
		func() peeked { return t.PeekAllByPath(q.path) },
	}, {
		"client", func(s service) fit { return fit{q.hostFit(s, false), q.pathFit(s), q.addrFit(s)} },
		func(o ...runtime.ReadOption) lf.ServiceRows {
			return t.MatchByClient(n.ctx, q.host, q.path, q.addr, o...)
		},
		func() peeked { return t.PeekAllByClient(q.host, q.path, q.addr) },
	}}
}

func (n *lookupNode) checkMatch(v *lookupView, q request, m matcher) {
	want := m.scan(v.rows)
	var all []service
	sought := n.seeks(func() { all = servicesOf(n.t, m.match()) })
	first := servicesOf(n.t, m.match(runtime.Limit(1)))
	if !slices.EqualFunc(all, want, sameService) || !slices.EqualFunc(first, want[:min(1, len(want))], sameService) {
		n.t.Fatalf("%s: match by %s of %v: %v, first %v; the scan has %v", v.name, m.index, q, all, first, want)
	}
	switch byHost := m.index != "path"; {
	case !n.fileAnswers(v):
		n.note("a match seeks after a write", v.live && sought)
	case byHost && strings.HasSuffix(q.host, longHost), !byHost && q.path == longPath:
		n.note("a long request needs a seek", sought)
	case byHost && m.index != "host" && strings.HasSuffix(q.host, crowdHost[1:]) && len(v.rows.scan(inCrowd, inKeyOrder)) > crowdSize/2:
		n.note("a crowd needs a seek", sought)
	case sought:
		n.t.Fatalf("%s: the row file did not answer the match by %s of %v", v.name, m.index, q)
	default:
		n.note("the file finds matches", len(want) > 1)
	}
	if !v.live {
		return
	}
	var peeked []service
	for k, s := range m.peek() {
		peeked = append(peeked, service{s, v.rows[k].stale})
	}
	if !slices.EqualFunc(peeked, want, sameService) {
		n.t.Fatalf("peek by %s of %v: %v; the scan has %v", m.index, q, peeked, want)
	}
}

func inCrowd(s service) bool { return s.Tenant == "crowd" }

func (n *lookupNode) rejectAfterAUniqueValue() {
	k := someKey(n.r)
	s := someService(n.r, k)
	s.Token = []byte("kept")
	n.put(s)
	n.settle()
	n.putRejected(k)
}

func (n *lookupNode) growAndShrinkCrowd() {
	n.setCrowd(crowdSize)
	s := someService(n.r, someKey(n.r)) // which the file yields before it comes to the crowd
	s.Hosts, s.Path, s.Zone = []string{"a.c", "*"}, "/", "eu"
	n.put(s)
	n.settle()
	n.check(n.live())
	n.setCrowd(oneOf(n.r, 2, crowdSize))
}

func (n *lookupNode) purgeAndErase() {
	for range 4 {
		n.delete(someKey(n.r), runtime.Purge())
	}
	n.catchUp()
	n.check(n.live())
	time.Sleep(time.Minute)
	synctest.Wait()
}

func (n *lookupNode) checkOldSnapshot() {
	n.write(n.r.IntN(3)) // so that the file may be behind the snapshot
	snap := testkit.Value(n.fold.Snapshot())
	defer func() { testkit.Must(n.t, snap.Close()) }()
	old := &lookupView{"an old snapshot", new(n.table.At(snap)), maps.Clone(n.rows), false}
	n.write(4)
	n.check(old)
	n.settle()
	n.check(old)
}

// writeDuringMatches changes the rows that a match has yet to yield. The match must not see that.
func (n *lookupNode) writeDuringMatches() {
	for i := range 10 {
		q := requestFor(n.r, oneOf(n.r, n.rows.scan(anyService, inKeyOrder)...))
		m := n.matchers(n.table, q)[i%5]
		n.settle()
		want := m.scan(n.rows)
		var got []service
		for row, err := range m.match() {
			testkit.Must(n.t, err)
			if got = append(got, serviceOf(row)); len(got) != (len(want)+1)/2 || len(got) == len(want) {
				continue
			}
			n.seen["a write during a match"]++
			n.put(someService(n.r, oneOf(n.r, want[len(got):]...).key()))
			n.write(2)
			if n.r.IntN(2) == 0 {
				n.settle()
			}
		}
		if !slices.EqualFunc(got, want, sameService) {
			n.t.Fatalf("match by %s of %v, with writes in its loop: %v; the scan had %v", m.index, q, got, want)
		}
	}
}

func (n *lookupNode) writeBetweenPages() {
	for _, l := range n.someListings() {
		n.checkPages(l, n.live(), n.changeBetweenPages)
	}
}

// restartBetweenPages also checks that the sealed row file answers at once.
func (n *lookupNode) restartBetweenPages() {
	restart := sync.OnceFunc(func() {
		n.stop()
		n.start(runtime.Resident())
		n.settled = true
	})
	n.write(3)
	n.checkPages(oneOf(n.r, n.someListings()...), n.live(), func(service) { restart() })
	restart()
}

func (n *lookupNode) deleteRowFile() {
	n.stop()
	testkit.Must(n.t, os.Remove(n.rowFile()))
	n.start(runtime.Resident())
}

func (n *lookupNode) damageRowFile() {
	n.write(4)
	n.stop()
	n.flipBits()
	n.start(runtime.Resident())
	n.check(n.live())
	n.write(4)
	n.settle()
	n.check(n.live())
	n.stop()
	for _, name := range n.rowFiles() { // which may still have damage
		testkit.Must(n.t, os.Remove(name))
	}
	n.damaged = false
	n.start(runtime.Resident())
}

// runOtherRelease runs a fold with other indexes while rows change, and then returns to the generated ones.
func (n *lookupNode) runOtherRelease(turnUnique, redefine bool) {
	desc := otherRelease(func(ix *foldv1.Index) bool {
		switch {
		case turnUnique && (ix.Name == "by_alias" || ix.Name == "by_zone"):
			ix.Unique = !ix.Unique
		case turnUnique && ix.Name == "by_label":
			ix.StopAtHost = nil
		case redefine && ix.Name == "by_token":
			ix.Fields = []string{"title"}
		case redefine && ix.Name == "by_host":
			ix.Cidr = "clients"
		case redefine && ix.Name != "by_alias" && ix.Name != "by_zone" && ix.Name != "by_client": // by_client keeps rejecting the same values
			return n.r.IntN(2) == 0
		}
		return true
	})
	n.stop()
	var table *runtime.Table[lf.ServiceKey, *dynamicpb.Message]
	n.startWith(func(b *runtime.Builder) (err error) {
		table, err = runtime.Register(b, desc)
		return err
	})
	for _, step := range []func(){func() {}, n.settle, func() { n.write(6) }, n.settle} {
		step()
		for _, q := range n.requests() {
			n.checkOtherRelease(table, q, turnUnique, redefine)
		}
	}
	n.stop()
	n.start(runtime.Resident())
}

func (n *lookupNode) checkOtherRelease(t *runtime.Table[lf.ServiceKey, *dynamicpb.Message], q request, turnedUnique, redefined bool) {
	tuple := func(text string) runtime.IndexKey { return runtime.NewIndexKey(runtime.AppendESC(nil, text), nil) }
	get := func(index, text string, selects func(service) bool) {
		checkGet(n, n.live(), q, index, selects, func() (runtime.Row[lf.ServiceKey, *dynamicpb.Message], bool, error) {
			return runtime.GetIndex(n.ctx, t, index, tuple(text))
		})
	}
	same := func(index string, got, want []service) {
		if !slices.EqualFunc(got, want, sameService) {
			n.t.Fatalf("the other release's %s of %v has %v; the scan has %v", index, q, got, want)
		}
	}
	if turnedUnique {
		get("by_zone", q.zone, func(s service) bool { return q.zone != "" && s.Zone == q.zone })
		same("by_alias", servicesOf(n.t, runtime.ListIndex(n.ctx, t, "by_alias", tuple(q.alias))),
			n.rows.scan(func(s service) bool { return slices.Contains(s.Aliases, q.alias) }, inKeyOrder))

		request := runtime.MatchKey{Host: q.host, Path: q.path}
		same("by_label", servicesOf(n.t, runtime.MatchIndex(n.ctx, t, "by_label", runtime.IndexKey{}, request)),
			n.rows.matches(func(s service) fit { return fit{q.hostFit(s, true), q.pathFit(s)} }))
	} else {
		get("by_alias", q.alias, q.hasAlias)
	}
	if redefined {
		get("by_token", q.token, func(s service) bool { return s.Title != nil && *s.Title == q.token })
		matches := runtime.MatchIndex(n.ctx, t, "by_host", runtime.IndexKey{}, runtime.MatchKey{Host: q.host, Addr: q.addr})
		same("by_host", servicesOf(n.t, matches), n.rows.matches(func(s service) fit { return fit{q.hostFit(s, false), q.addrFit(s)} }))
	}
}
