package runtime_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	mf "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
	"github.com/typedfold/fold/runtime/store"
)

// matched is a fold whose tables are resident and find the longest match.
type matched struct {
	*rig.Tables
	rules mf.RuleTable
	sites mf.SiteTable
}

func startMatched(t testing.TB, log *kvtest.Log, s store.Store) matched {
	t.Helper()
	b := runtime.NewBuilder(log, s, runtime.Options{Logger: rig.Quiet})
	rules, err1 := mf.RegisterRule(b, runtime.Resident())
	sites, err2 := mf.RegisterSite(b, runtime.Resident())
	f, err3 := b.Start(testkit.Context(t))
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	m := matched{&rig.Tables{Fold: f}, rules, sites}
	m.CaughtUp(t, log)
	return m
}

func setRule(t testing.TB, log *kvtest.Log, r *matchedv1.Rule) {
	rig.Set(t, log, mf.RuleKey{ID: r.Id}.String(), r)
}

func joined(r *rand.Rand, n int, sep string, words ...string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = words[r.IntN(len(words))]
	}
	return strings.Join(parts, sep)
}

func someHost(r *rand.Rand) string { return joined(r, 1+r.IntN(3), ".", "a", "b", "ab", "A", "a-b") }

func someAddr(r *rand.Rand) netip.Addr {
	b := [16]byte{0: byte(r.IntN(3)) << 6, 1: byte(r.IntN(2)), 3: byte(r.IntN(4)), 15: byte(r.IntN(4))}
	if r.IntN(2) == 0 {
		return netip.AddrFrom4([4]byte(b[:4]))
	}
	return netip.AddrFrom16(b)
}

func someRule(r *rand.Rand, id uint32) *matchedv1.Rule {
	rule := &matchedv1.Rule{Id: id, Tenant: joined(r, r.IntN(2), "", "t"), Path: "/" + joined(r, r.IntN(3), "/", "a", "ab", "a.b", "")}
	if r.IntN(3) == 0 {
		rule.Path = "=" + rule.Path
	}
	for range r.IntN(4) {
		rule.Hosts = append(rule.Hosts, []string{someHost(r), "*." + someHost(r), "*." + someHost(r), "*", "not valid"}[r.IntN(5)])
	}
	addr := someAddr(r)
	if r.IntN(5) > 0 {
		rule.Clients = new(netip.PrefixFrom(addr, min(r.IntN(addr.BitLen()*5/4), addr.BitLen())).Masked().String())
	}
	return rule
}

// scanRules returns the IDs of the rules whose score is not negative, by descending score.
func scanRules(rules map[uint32]*matchedv1.Rule, score func(*matchedv1.Rule) int) (ids []uint32) {
	for id, r := range rules {
		if score(r) >= 0 {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b uint32) int { return cmp.Or(score(rules[b])-score(rules[a]), cmp.Compare(a, b)) })
	return ids
}

// cleanPath is what the guide tells a proxy to forward.
func cleanPath(requested string) string {
	p := path.Clean("/" + requested)
	if p != "/" && strings.HasSuffix(requested, "/") {
		p += "/"
	}
	return p
}

func urlScore(r *matchedv1.Rule, tenant, host, requested string, oneLabel bool) int {
	best := -1
	for _, pattern := range r.Hosts {
		if suffix, wild := strings.CutPrefix(strings.ToLower(pattern), "*"); wild && strings.HasSuffix(strings.ToLower(host), suffix) {
			if !oneLabel || pattern == "*" || strings.Count(pattern, ".") == strings.Count(host, ".") {
				best = max(best, len(suffix))
			}
		} else if strings.EqualFold(pattern, host) {
			best = 1000
		}
	}
	prefix := strings.TrimSuffix(path.Clean(r.Path), "/") + "/"
	switch whole, exact := strings.CutPrefix(r.Path, "="); {
	case best < 0 || r.Tenant != tenant:
	case exact && cleanPath(whole) == cleanPath(requested):
		return best*1000 + 999
	case !exact && strings.HasPrefix(path.Clean(requested)+"/", prefix):
		return best*1000 + len(prefix)
	}
	return -1
}

// wantMatches compares the three ways to match with the IDs of a scan.
func wantMatches(t *testing.T, what string, want []uint32, stored mf.RuleRows, all func(func(mf.RuleKey, *matchedv1.Rule) bool), first *matchedv1.Rule) {
	t.Helper()
	var fromStore, fromMemory []uint32
	for _, row := range rig.Collect(t, stored) {
		fromStore = append(fromStore, row.Value.Id)
	}
	for k := range all {
		fromMemory = append(fromMemory, k.ID)
	}
	if !slices.Equal(fromStore, want) || !slices.Equal(fromMemory, want) || first.GetId() != append(want, 0)[0] {
		t.Fatalf("%s: store %v, memory %v, first %v; want %v", what, fromStore, fromMemory, first.GetId(), want)
	}
}

func (m matched) compareWithScan(t *testing.T, r *rand.Rand, rules map[uint32]*matchedv1.Rule) {
	ctx := testkit.Context(t)
	for range 25 {
		tenant, host := joined(r, r.IntN(2), "", "t"), someHost(r)
		requested := "/" + joined(r, r.IntN(5), "/", "a", "a", "ab", "a.b", "", ".", "..", "a\x00")
		want := scanRules(rules, func(rule *matchedv1.Rule) int { return urlScore(rule, tenant, host, requested, false) })
		wantOneLabel := scanRules(rules, func(rule *matchedv1.Rule) int { return urlScore(rule, rule.Tenant, host, requested, true) })
		host += []string{"", ".", ":80", ".:443"}[r.IntN(4)]
		first, _ := m.rules.PeekByURL(tenant, host, requested)
		wantMatches(t, fmt.Sprintf("%q %q %q", tenant, host, requested), want,
			m.rules.MatchByURL(ctx, tenant, host, requested), m.rules.PeekAllByURL(tenant, host, requested), first)
		first, _ = m.rules.PeekByIngress(host, requested)
		wantMatches(t, fmt.Sprintf("one label %q %q", host, requested), wantOneLabel,
			m.rules.MatchByIngress(ctx, host, requested), m.rules.PeekAllByIngress(host, requested), first)

		addr := someAddr(r)
		want = scanRules(rules, func(rule *matchedv1.Rule) int {
			if p, err := netip.ParsePrefix(rule.GetClients()); err == nil && p.Contains(addr) {
				return p.Bits()
			}
			return -1
		})
		first, _ = m.rules.PeekByClient(addr)
		wantMatches(t, addr.String(), want, m.rules.MatchByClient(ctx, addr), m.rules.PeekAllByClient(addr), first)
	}
}

func TestLongestMatchEqualsAScan(t *testing.T) {
	rig.EachBackend(t, func(t *testing.T, b rig.Backend) {
		for seed := range uint64(6) {
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
				r, log, dir := rand.New(rand.NewPCG(seed, 0)), rig.NewLog(), t.TempDir()
				rules := map[uint32]*matchedv1.Rule{}
				m := startMatched(t, log, rig.OpenStore(t, b, dir))
				for round := range 12 {
					for range 40 {
						id := 1 + r.Uint32N(10+30*uint32(seed))
						if r.IntN(4) > 0 {
							rule := someRule(r, id)
							if slices.Contains(rule.Hosts, "not valid") {
								m.CaughtUp(t, log) // with the rule that stays
							} else {
								rules[id] = rule
							}
							setRule(t, log, rule)
						} else if err := mf.NewRuleWriter(log).Delete(testkit.Context(t), mf.RuleKey{ID: id}); err != nil {
							t.Fatal(err)
						} else {
							delete(rules, id)
						}
					}
					if round%5 == 4 {
						m.Close(t)
						m = startMatched(t, log, rig.OpenStore(t, b, dir))
					}
					m.CaughtUp(t, log)
					m.compareWithScan(t, r, rules)
				}
				if report, err := m.Fold.VerifyIndexes(testkit.Context(t)); err != nil || report.Err() != nil {
					t.Fatal(err, report.Err())
				}
			})
		}
	})
}

func TestMatchOnASnapshotAndAfterAFoldWithoutTheIndex(t *testing.T) {
	ctx, log, dir := testkit.Context(t), rig.NewLog(), t.TempDir()
	origins := func(sites mf.SiteTable, opts ...runtime.ReadOption) (all string) {
		for _, row := range rig.Collect(t, sites.MatchByHost(ctx, "a.example.com", opts...)) {
			all += row.Value.Origin
		}
		return all
	}
	setSite := func(domain, origin string) {
		rig.Set(t, log, mf.SiteKey{Tenant: "t", Domain: domain}.String(), &matchedv1.Site{Origin: origin})
	}
	setSite("*", "3")
	m := startMatched(t, log, rig.OpenStore(t, rig.Backends[1], dir))
	m.Close(t)

	setSite("*.example.com", "2")
	f, err := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[1], dir), runtime.Options{Logger: rig.Quiet}).Start(ctx)
	if err != nil {
		t.Fatal(err)
	}
	without := &rig.Tables{Fold: f}
	without.CaughtUp(t, log)
	without.Close(t)

	m = startMatched(t, log, rig.OpenStore(t, rig.Backends[1], dir))
	snap, err := m.Fold.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = snap.Close() }()
	setSite("A.example.com.", "1")
	m.CaughtUp(t, log)
	if got := []string{origins(m.sites.At(snap)), origins(m.sites), origins(m.sites, runtime.Limit(2))}; !slices.Equal(got, []string{"23", "123", "12"}) {
		t.Errorf("at the snapshot, now, and with a limit: %q", got)
	}
	for _, err := range m.sites.MatchByHost(ctx, "a", runtime.Reverse()) {
		if err == nil {
			t.Error("a match was reversed")
		}
	}
}

func TestWriterRefusesAnInvalidPattern(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	rules, sites := mf.NewRuleWriter(log), mf.NewSiteWriter(log)
	errOf := func(_ runtime.Revision, err error) error { return err }
	for field, err := range map[string]error{
		"hosts":   errOf(rules.Put(ctx, &matchedv1.Rule{Hosts: []string{"a.com", "a.com:80"}})),
		"path":    errOf(rules.Put(ctx, &matchedv1.Rule{Path: "/api/*"})),
		"clients": errOf(rules.Put(ctx, &matchedv1.Rule{Clients: new("10.0.0.1/8")})),
		"domain":  errOf(sites.Put(ctx, &matchedv1.Site{Domain: "a.*.com"})),
	} {
		if rej, ok := errors.AsType[*runtime.Rejection](err); !ok || rej.Code != runtime.Validation || rej.Field != field {
			t.Errorf("%s: %v", field, err)
		}
	}
	if _, err := rules.Put(ctx, &matchedv1.Rule{}); err != nil {
		t.Errorf("a row without patterns: %v", err)
	}
}

func TestMatchInMemoryAllocatesNothing(t *testing.T) {
	log := rig.NewLog()
	for id := range uint32(3) {
		setRule(t, log, &matchedv1.Rule{Id: id, Tenant: "a-b", Hosts: []string{"*.example.com", "*", "::1"}, Path: "/api", Clients: new("10.0.0.0/8")})
	}
	setRule(t, log, &matchedv1.Rule{Id: 3, Hosts: []string{"*.example.com"}, Path: "=/login/"})
	m, addr := startMatched(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir())), netip.MustParseAddr("10.1.2.3")
	var found int
	allocs := testing.AllocsPerRun(100, func() {
		found = 0
		for _, host := range []string{"A.b.Example.com.:443", "[::1]:80", "192.0.2.1"} {
			if _, ok := m.rules.PeekByURL("a-b", host, "/x/../api//v1"); ok {
				found++
			}
			for range m.rules.PeekAllByURL("a-b", host, "/api") {
				found++
			}
		}
		if _, ok := m.rules.PeekByIngress("a.example.com", "/login/"); ok {
			found++
		}
		if _, ok := m.rules.PeekByClient(addr); ok {
			found++
		}
	})
	if found != 14 || allocs > 20*poolSlack {
		t.Errorf("%d rows, %v allocations", found, allocs)
	}
}

// A request that every state of the table has a route for never misses, although its probes take several steps.
func TestMatchInMemorySeesOneState(t *testing.T) {
	log := rig.NewLog()
	setRule(t, log, &matchedv1.Rule{Hosts: []string{"*"}})
	m := startMatched(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()))
	var stop atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stop.Load() {
			if _, ok := m.rules.PeekByURL("", "a.example.com", "/"); !ok {
				t.Error("no route")
				return
			}
		}
	})
	for i := range testkit.Rounds(10_000) {
		setRule(t, log, &matchedv1.Rule{Hosts: [][]string{{"a.example.com"}, {"*"}}[i%2]})
		if i%4 == 2 || i%7 == 0 {
			m.CaughtUp(t, log)
		}
	}
	stop.Store(true)
	wg.Wait()
}

// A lookup that an update overlaps is repeated under the gate's lock, which a bulk change holds most of the time.
func TestOnlyAMovedEntryRepeatsALookup(t *testing.T) {
	log := rig.NewLog()
	setRule(t, log, &matchedv1.Rule{Hosts: []string{"a.example"}})
	m := startMatched(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()))

	for _, c := range []struct {
		name string
		rule *matchedv1.Rule
		want int
	}{
		{"same entries", &matchedv1.Rule{Hosts: []string{"A.example"}}, 1},
		{"added entry", &matchedv1.Rule{Hosts: []string{"a.example", "b.example"}}, 2},
		{"removed entry", &matchedv1.Rule{Hosts: []string{"a.example"}}, 2},
	} {
		calls := 0
		runtime.GateOf(m.rules.Table).Lookup(func() any {
			if calls++; calls == 1 {
				setRule(t, log, c.rule)
				m.CaughtUp(t, log)
			}
			return nil
		})
		if calls != c.want {
			t.Errorf("%s: the lookup runs %d times, want %d", c.name, calls, c.want)
		}

		if got, _ := m.rules.PeekByURL("", "a.example", "/"); !slices.Equal(got.GetHosts(), c.rule.Hosts) {
			t.Errorf("%s: PeekByURL finds %v, want %v", c.name, got, c.rule)
		}
	}
}

// Each update gives a row the next number and keeps its entries. No way to read it returns a lower one afterwards.
func TestLookupsOfAReplacedRowNeverGoBack(t *testing.T) {
	hosts := []string{"a.example", "b.example", "*.example"}
	log := rig.NewLog()
	set := func(n int) { // hosts that differ only in case have the same entry
		spelling := strings.NewReplacer("0", "A", "1", "a").Replace(fmt.Sprintf("%016b", n))
		setRule(t, log, &matchedv1.Rule{Hosts: append([]string{spelling}, hosts...)})
	}
	set(0)
	m := startMatched(t, log, rig.OpenStore(t, rig.Backends[0], t.TempDir()))

	var stop atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		last := ""
		see := func(r *matchedv1.Rule, ok bool) {
			if !ok || r.Hosts[0] < last {
				t.Errorf("after %s, a lookup finds %v", last, r)
				stop.Store(true)
				return
			}
			last = r.Hosts[0]
		}
		for !stop.Load() {
			for _, host := range []string{"a.example", "b.example", "c.example"} {
				see(m.rules.PeekByURL("", host, "/"))
				see(m.rules.Peek(mf.RuleKey{}))
			}
		}
	})

	for n := range 5000 {
		set(n)
		if n%50 == 0 {
			m.CaughtUp(t, log)
		}
	}
	stop.Store(true)
	wg.Wait()
}

// Each batch gives a row of each table the next number, so a later Peek never returns a lower one.
func TestPeekSeesWholeBatchesAcrossTables(t *testing.T) {
	log := rig.NewLog()
	b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Logger: rig.Quiet})
	rules, err1 := mf.RegisterRule(b, runtime.Resident())
	routes, err2 := ft.RegisterRoute(b, runtime.Resident())
	f, err3 := b.Start(testkit.Context(t))
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	tb := &rig.Tables{Fold: f}
	tb.CaughtUp(t, log)
	var hosts []string
	for i := range 500 {
		hosts = append(hosts, fmt.Sprint("h", i))
	}
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	wg.Go(func() {
		for !stop.Load() {
			before, _ := routes.Peek(rig.RouteKey("in", "0"))
			rule, _ := rules.Peek(mf.RuleKey{ID: 1})
			after, _ := routes.Peek(rig.RouteKey("in", "0"))
			if n := len(rule.GetTenant()); n < rig.Amount(before) || rig.Amount(after) < n {
				t.Errorf("rows of the batches %d, %d and %d", rig.Amount(before), n, rig.Amount(after))
				return
			}
		}
	})
	for n := range 30 {
		batch := runtime.NewBatch(log)
		mf.NewRuleWriter(log).PutIn(batch, &matchedv1.Rule{Id: 1, Tenant: strings.Repeat("t", n), Hosts: hosts})
		ft.NewRouteWriter(log).PutIn(batch, rig.Route("in", "0", fmt.Sprint(n)))
		if err := batch.Commit(testkit.Context(t)); err != nil {
			t.Fatal(err)
		}
		tb.CaughtUp(t, log)
	}
}
