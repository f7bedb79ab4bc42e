package following

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	nestedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1"
)

type gateway = *nestedv1.Gateway

// gateways are the rows of a table, by name.
type gateways map[string]gateway

// A place is where an element puts its row in a result. Lower ones come first.
type place []int

// placer returns a place for each element of a row that a lookup finds.
type placer func(gateway) []place

// scan returns the rows that have a place, each at its lowest, and then by name.
func (m gateways) scan(places placer) []gateway {
	rows := slices.DeleteFunc(slices.Collect(maps.Values(m)), func(g gateway) bool { return len(places(g)) == 0 })
	lowest := func(g gateway) place { return slices.MinFunc(places(g), slices.Compare) }
	slices.SortFunc(rows, func(a, b gateway) int {
		return cmp.Or(slices.Compare(lowest(a), lowest(b)), cmp.Compare(a.Metadata.Name, b.Metadata.Name))
	})
	return rows
}

func inList[E any](list func(gateway) []E, find func(E) (place, bool)) placer {
	return func(g gateway) (places []place) {
		for _, e := range list(g) {
			if p, ok := find(e); ok {
				places = append(places, p)
			}
		}
		return places
	}
}

func inMap[K comparable, V any](entries func(gateway) map[K]V, find func(gateway, K, V) (place, bool)) placer {
	return func(g gateway) (places []place) {
		for k, v := range entries(g) {
			if p, ok := find(g, k, v); ok {
				places = append(places, p)
			}
		}
		return places
	}
}

func inZone(zone string, places placer) placer {
	return func(g gateway) []place {
		if g.Zone != zone {
			return nil
		}
		return places(g)
	}
}

func labelsOf(g gateway) map[string]string { return g.Metadata.Labels }

func hasPort(t *nestedv1.Gateway_Target, port uint32) bool { return t != nil && t.Port == port }

func placeOfText(text string) (p place) {
	for _, c := range []byte(text) {
		p = append(p, int(c))
	}
	return p
}

func placeOfExpiry(t *nestedv1.Gateway_Token) place {
	if t.Expires == nil {
		return nil
	}
	return place{int(t.Expires.Seconds)}
}

// expiryPlaces is the placer of an index in which only the order goes through a list.
func expiryPlaces(g gateway) (places []place) {
	if len(g.Tokens) == 0 {
		return []place{nil}
	}
	for _, t := range g.Tokens {
		places = append(places, placeOfExpiry(t))
	}
	return places
}

// placeOfPatterns returns false if a host and a path pattern don't match the request.
func (q request) placeOfPatterns(host, path string) (place, bool) {
	s := service{Service: &lookedv1.Service{Hosts: []string{host}, Path: path}}
	hostFit, pathFit := q.hostFit(s, false), q.pathFit(s)
	return place{-hostFit, -pathFit}, hostFit >= 0 && pathFit >= 0
}

// The values are few, so that the elements of one row often share them.

func someWord(r *rand.Rand) string        { return oneOf(r, "", "a", "a.b", "b\x00") }
func someHash(r *rand.Rand) []byte        { return make([]byte, r.IntN(12)) }
func somePort(r *rand.Rand) uint32        { return oneOf[uint32](r, 0, 80, 443) }
func someSlot(r *rand.Rand) int32         { return oneOf[int32](r, -10, -2, 0, 2, 10) }
func someHostPattern(r *rand.Rand) string { return oneOf(r, "*", "*.a", "a.a", "a.b") }
func someGatewayName(r *rand.Rand) string { return fmt.Sprint("g", r.IntN(14)) }

func someGateway(r *rand.Rand) gateway {
	g := &nestedv1.Gateway{
		Metadata: &nestedv1.Gateway_Metadata{Name: someGatewayName(r), Labels: map[string]string{}},
		Zone:     oneOf(r, zones...),
		Backends: map[int32]*nestedv1.Gateway_Target{},
		Health:   map[bool]nestedv1.Health{},
		Mounts:   map[string]string{},
	}
	for range r.IntN(5) {
		expires := &timestamppb.Timestamp{Seconds: r.Int64N(20) - 5}
		g.Tokens = append(g.Tokens, &nestedv1.Gateway_Token{
			Hash:    someHash(r),
			Scope:   oneOf(r, nil, new("a"), new(someWord(r))),
			Expires: oneOf(r, nil, expires, expires),
		})
	}
	for range r.IntN(5) {
		target := &nestedv1.Gateway_Target{Port: somePort(r)}
		g.Rules = append(g.Rules, &nestedv1.Gateway_Rule{
			Host: someHostPattern(r), Path: oneOf(r, "", "", "=") + somePath(r), Target: oneOf(r, nil, target, target),
		})
	}
	for range r.IntN(5) {
		g.Metadata.Labels[someWord(r)] = someWord(r)
		g.Backends[someSlot(r)] = &nestedv1.Gateway_Target{Port: somePort(r)}
		g.Health[r.IntN(2) == 0] = nestedv1.Health(r.IntN(3))
		g.Mounts[someWord(r)] = somePath(r)
	}
	return g
}
