package shares

import (
	"slices"

	"github.com/typedfold/fold/runtime/kv"
)

// Region is a union of scopes. Unlike a scope, its zero value has no keys.
type Region struct {
	scope   kv.Scope
	hasKeys bool
}

// noKeys stands for the empty region where a scope is needed. No table has a key with this prefix.
const noKeys = "_fold-no-key."

// ParseRegion is the inverse of [Region.String].
func ParseRegion(text string) (Region, error) {
	if text == noKeys {
		return Region{}, nil
	}
	scope, err := kv.ParseScope(text)
	return Region{scope, err == nil}, err
}

// String returns the region as the text of a scope.
func (r Region) String() string {
	if !r.hasKeys {
		return noKeys
	}
	return r.scope.String()
}

// With returns the union of r and s.
func (r Region) With(s kv.Scope) Region {
	switch {
	case !r.hasKeys, s.IsAll():
		return Region{s, true}
	case r.Covers(s):
		return r
	}
	union, _ := kv.Prefixes(append(r.scope.List(), s.List()...)...) // each prefix is valid
	return Region{union, true}
}

// Union returns the keys of both regions.
func (r Region) Union(other Region) Region {
	if !other.hasKeys {
		return r
	}
	return r.With(other.scope)
}

// IsEmpty reports whether r has no keys.
func (r Region) IsEmpty() bool { return !r.hasKeys }

// Contains reports whether r has a key.
func (r Region) Contains(key string) bool { return r.hasKeys && r.scope.Contains(key) }

// Covers reports whether r has all keys of s.
func (r Region) Covers(s kv.Scope) bool { return r.hasKeys && r.scope.Covers(s) }

// overlap reports whether two scopes have a key in common.
func overlap(a, b kv.Scope) bool {
	if a.IsAll() || b.IsAll() {
		return true
	}
	return slices.ContainsFunc(a.List(), b.Contains) || slices.ContainsFunc(b.List(), a.Contains)
}
