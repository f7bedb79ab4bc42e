package infer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// features describes the shape of a value: the names of its fields, or else its kind.
func features(r *row) (all []string) {
	fields := r.fields
	if list, _ := r.json.([]any); len(list) > 0 {
		fields, _ = list[0].(object)
	}
	for _, m := range fields {
		if r.kind != kindBinary && strings.ContainsAny(m.name, "0123456789./") && isMapKey(m.name) {
			m.name = "*"
		}
		all = append(all, string(rune(r.kind))+m.name)
	}
	if all == nil && r.kind&(kindNull|kindBroken|kindObject) == 0 {
		return []string{fmt.Sprint(r.kind)}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// profile holds the share of a group's values that has each feature.
type profile map[string]float64

func profileOf(rows []*row) profile {
	p, n := profile{}, 0.0
	for _, r := range rows {
		for i, f := range features(r) {
			p[f]++
			if i == 0 {
				n++
			}
		}
	}
	for f := range p {
		p[f] /= n
	}
	return p
}

// resembles reports whether at least the share limit of the features, weighted by frequency, occurs in both groups. Half
// is enough if the difference could be optional fields.
func (p profile) resembles(q profile, limit float64) bool {
	union := maps.Clone(p)
	maps.Copy(union, q)
	var common, all int // integers, so that the order of the map has no effect
	for f := range union {
		weight := int(1e6 * max(p[f], q[f]))
		all += weight
		if p[f] > 0 && q[f] > 0 {
			common += weight
		}
	}
	if !p.requiresMore(q) || !q.requiresMore(p) {
		limit = min(limit, 0.5)
	}
	return len(p) == 0 || len(q) == 0 || float64(common) >= limit*float64(all)
}

// requiresMore reports whether nearly all values of p have a feature that none of q has.
func (p profile) requiresMore(q profile) bool {
	for f, share := range p {
		if share >= 0.9 && q[f] == 0 {
			return true
		}
	}
	return false
}

// kindsOf returns the number of groups that don't resemble an earlier one.
func kindsOf(tokens []string, groups map[string][]*row, limit float64) (n int) {
	var earlier []profile
	for _, token := range tokens {
		p := profileOf(groups[token])
		if !slices.ContainsFunc(earlier, func(q profile) bool { return p.resembles(q, limit) }) {
			n++
		}
		if len(p) > 0 {
			earlier = append(earlier, p)
		}
	}
	return n
}
