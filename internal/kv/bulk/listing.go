package bulk

import "github.com/typedfold/fold/runtime/kv"

// Listing selects what Log.List reads.
type Listing struct {
	Scope kv.Scope
	// Filter, unless it is empty, lets the server skip the keys of Scope that don't match it, as in route.*.shop.
	Filter   string
	NoValues bool
}

// Within narrows the listing of a scope to the keys that have a prefix and match a filter. Both may be empty.
//
// It is the whole scope if that has several filters. Such a listing needs another permission than one with a single
// filter, and a user may have only the former.
func Within(scope kv.Scope, prefix, filter string) Listing {
	narrow, err := kv.Prefixes(prefix)
	if filters, _ := scope.Filters(); err != nil || len(filters) > 1 || !scope.Covers(narrow) {
		return Listing{Scope: scope}
	}
	return Listing{Scope: narrow, Filter: filter}
}
