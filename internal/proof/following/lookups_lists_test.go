package following

import (
	"iter"
	"slices"

	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	lf "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

// checkListsInMemory compares every list of the live table with a scan.
func (n *lookupNode) checkListsInMemory() {
	type peeked = iter.Seq2[lf.ServiceKey, *lookedv1.Service]
	check := func(name string, list peeked, selects func(service) bool, order func(a, b service) int) {
		var got []service
		for k, m := range list {
			s := service{m, n.rows[k].stale}
			if s.key() != k {
				n.t.Fatalf("the list %s has the row %v at the key %v", name, s, k)
			}
			got = append(got, s)
		}
		if want := n.rows.scan(selects, listing{order: order}.compare); !slices.EqualFunc(got, want, sameService) {
			n.t.Fatalf("the list %s has %v; the scan has %v", name, got, want)
		}
	}
	check("of all", n.table.PeekAll(lf.ServiceAll()), anyService, inKeyOrder)
	check("by title", n.table.PeekAllByTitle(), anyService, inTitleOrder)
	for _, tenant := range tenants {
		ofTenant := func(s service) bool { return s.Tenant == tenant }
		check("of "+tenant, n.table.PeekAll(lf.ServiceByTenant(tenant)), ofTenant, inKeyOrder)
		check("by age of "+tenant, n.table.PeekAllByAge(tenant), ofTenant, inAgeOrder)
	}
	for _, zone := range zones {
		ofZone := func(s service) bool { return s.Zone == zone }
		check("in "+zone, n.table.PeekAllByZone(zone), ofZone, inKeyOrder)
		check("by rank in "+zone, n.table.PeekAllByRank(zone), ofZone, inRankOrder)
	}
}
