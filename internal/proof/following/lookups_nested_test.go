package following

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	nestedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1"
	nf "github.com/typedfold/fold/internal/testkit/foldtest/gen/nested/v1/nestedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// TestLookupsThroughListsEqualAScan is TestLookupsEqualAScan for indexes that go through a repeated message or a map.
func TestLookupsThroughListsEqualAScan(t *testing.T) {
	for seed := range testkit.Seeds(t, 10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newGatewayNode(t, seed).takeGatewaySteps() })
		})
	}
}

// gatewayNode is a lookupNode with the table Gateway.
type gatewayNode struct {
	*lookupNode
	gateways nf.GatewayTable
	model    gateways
}

func newGatewayNode(t *testing.T, seed uint64) *gatewayNode {
	n := &gatewayNode{lookupNode: newLookupNode(t, seed, vfs.Default), model: gateways{}}
	n.restart()
	return n
}

func (n *gatewayNode) restart() {
	n.stop()
	n.startWith(func(b *runtime.Builder) (err error) {
		n.gateways, err = nf.RegisterGateway(b, runtime.Resident())
		return err
	})
}

// rebuild runs a fold without the table, which removes its indexes, and then one that builds them again.
func (n *gatewayNode) rebuild() {
	n.catchUp() // a fold without the table keeps no old value in place of an invalid one
	n.stop()
	n.start()
	n.putGateway(someGateway(n.r))
	n.catchUp()
	n.restart()
}

func (n *gatewayNode) takeGatewaySteps() {
	for i, step := range slices.Repeat([]func(){n.catchUp, n.settle, n.restart, n.rebuild}, 2) {
		n.t.Log("step", i)
		for range 20 {
			n.changeGateway()
		}
		step()
		for range 12 {
			n.checkUniques()
			n.checkListsOfMessages()
			n.checkListsOfMaps()
			n.checkPatterns()
		}
		testkit.Must(n.t, testkit.Value(n.fold.VerifyIndexes(n.ctx)).Err())
		report, _, err := runtime.CheckIndexes(n.ctx, n.store)
		testkit.Must(n.t, err)
		testkit.Must(n.t, report.Err())
	}
	for _, index := range []string{"scope", "expiry", "label value", "backend", "url", "mount"} {
		if n.seen[index] == 0 {
			n.t.Errorf("no lookup by %s found a row by several of its elements", index)
		}
	}
}

func gatewayKey(name string) nf.GatewayKey { return nf.GatewayKey{MetadataName: name} }

func (n *gatewayNode) putGateway(g gateway) {
	n.model[g.Metadata.Name] = g
	_, err := nf.NewGatewayWriter(n.log).Put(n.ctx, g)
	testkit.Must(n.t, err)
}

func (n *gatewayNode) changeGateway() {
	g := someGateway(n.r)
	name := g.Metadata.Name
	switch kind := n.r.IntN(8); {
	case kind == 0:
		delete(n.model, name)
		testkit.Must(n.t, nf.NewGatewayWriter(n.log).Delete(n.ctx, gatewayKey(name)))
	case kind == 1: // rejected, so the old value stays
		n.catchUp()
		g.Rules = append(g.Rules, &nestedv1.Gateway_Rule{Host: "not valid"})
		rig.Set(n.t, n.log, gatewayKey(name).String(), g)
	case kind < 4:
		n.model[name] = g
		n.log.Set(gatewayKey(name).String(), string(testkit.Value(protojson.Marshal(g))))
	case kind == 4 && len(n.model[name].GetTokens()) > 0: // most entries stay
		g = proto.CloneOf(n.model[name])
		g.Tokens = g.Tokens[1:]
		n.putGateway(g)
	default:
		n.putGateway(g)
	}
}

// scan returns the rows that a lookup must find, and notes if it finds one by several elements.
func (n *gatewayNode) scan(index string, places placer) []gateway {
	rows := n.model.scan(places)
	n.note(index, slices.ContainsFunc(rows, func(g gateway) bool { return len(places(g)) > 1 }))
	return rows
}

func (n *gatewayNode) valuesOf(rows nf.GatewayRows) (values []gateway) {
	for _, row := range rig.Collect(n.t, rows) {
		values = append(values, row.Value)
	}
	return values
}

func (n *gatewayNode) wantRows(what string, got, want []gateway) {
	n.t.Helper()
	if !slices.EqualFunc(got, want, func(a, b gateway) bool { return proto.Equal(a, b) }) {
		n.t.Fatalf("%s: %q; the scan has %q\n%v\n%v", what, gatewayNames(got), gatewayNames(want), got, want)
	}
}

func peekedGateways(rows iter.Seq2[nf.GatewayKey, gateway]) (values []gateway) {
	for _, g := range rows {
		values = append(values, g)
	}
	return values
}

func gatewayNames(rows []gateway) (names []string) {
	for _, g := range rows {
		names = append(names, g.GetMetadata().GetName())
	}
	return names
}

func (n *gatewayNode) checkUniques() {
	t, hash, slot, port := n.gateways, someHash(n.r), someSlot(n.r), somePort(n.r)
	check := func(index string, places placer, got gateway, err error, peeked gateway) {
		want := n.scan(index, places)
		var only gateway
		if len(want) == 1 {
			only = want[0]
		}
		n.wantRows("get and peek by "+index, []gateway{got, peeked}, []gateway{only, only})
		if len(want) < 2 {
			testkit.Must(n.t, err)
		} else if e, ok := errors.AsType[*runtime.NotUniqueError](err); !ok || len(e.Keys) != len(want) {
			n.t.Fatalf("get by %s: %v; the scan has %d rows", index, err, len(want))
		}
	}
	row, _, err := t.GetByToken(n.ctx, hash)
	peeked, _ := t.PeekByToken(hash)
	check("token", inList(gateway.GetTokens, func(e *nestedv1.Gateway_Token) (place, bool) {
		return nil, len(hash) > 0 && bytes.Equal(e.Hash, hash)
	}), row.Value, err, peeked)

	row, _, err = t.GetBySlot(n.ctx, slot, port)
	peeked, _ = t.PeekBySlot(slot, port)
	check("slot", inMap(gateway.GetBackends, func(_ gateway, k int32, v *nestedv1.Gateway_Target) (place, bool) {
		return nil, k == slot && v.Port == port
	}), row.Value, err, peeked)
}

// gatewayList is one lookup in a plain index.
type gatewayList struct {
	index  string
	count  uint64
	list   func(...runtime.ReadOption) nf.GatewayRows
	peek   iter.Seq2[nf.GatewayKey, gateway]
	places placer
}

// checkList reads a listing whole, from memory, and in pages in both directions.
func (n *gatewayNode) checkList(l gatewayList) {
	want := n.scan(l.index, l.places)
	n.wantRows("list by "+l.index, n.valuesOf(l.list()), want)
	n.wantRows("peek by "+l.index, peekedGateways(l.peek), want)
	if l.count != uint64(len(want)) {
		n.t.Fatalf("count by %s: %d; the scan has %d", l.index, l.count, len(want))
	}
	for _, direction := range [][]runtime.ReadOption{nil, {runtime.Reverse()}} {
		var got []gateway
		var token string
		for range len(want) + 1 {
			opts := append(direction, runtime.Page(token, &token), runtime.Limit(1+n.r.IntN(3)))
			got = append(got, n.valuesOf(l.list(opts...))...)
			if token == "" {
				break
			}
		}
		n.wantRows("pages by "+l.index, got, want)
		slices.Reverse(want)
	}
}

func (n *gatewayNode) checkListsOfMessages() {
	t, scope, zone, port, host := n.gateways, someWord(n.r), oneOf(n.r, zones...), somePort(n.r), someHostPattern(n.r)
	n.checkList(gatewayList{
		"scope", testkit.Value(t.CountByScope(n.ctx, scope)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByScope(n.ctx, scope, o...) },
		t.PeekAllByScope(scope),
		inList(gateway.GetTokens, func(e *nestedv1.Gateway_Token) (place, bool) {
			return placeOfExpiry(e), e.Scope != nil && *e.Scope == scope
		}),
	})
	n.checkList(gatewayList{
		"expiry", testkit.Value(t.CountByExpiry(n.ctx, zone)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByExpiry(n.ctx, zone, o...) },
		t.PeekAllByExpiry(zone),
		inZone(zone, expiryPlaces),
	})
	n.checkList(gatewayList{
		"target", testkit.Value(t.CountByTarget(n.ctx, port, zone, host)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByTarget(n.ctx, port, zone, host, o...) },
		t.PeekAllByTarget(port, zone, host),
		inZone(zone, inList(gateway.GetRules, func(e *nestedv1.Gateway_Rule) (place, bool) {
			return nil, hasPort(e.Target, port) && e.Host == host
		})),
	})
}

func (n *gatewayNode) checkListsOfMaps() {
	t, key, value, port := n.gateways, someWord(n.r), someWord(n.r), somePort(n.r)
	primary, health := n.r.IntN(2) == 0, nestedv1.Health(n.r.IntN(3))
	n.checkList(gatewayList{
		"label", testkit.Value(t.CountByLabel(n.ctx, key, value)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByLabel(n.ctx, key, value, o...) },
		t.PeekAllByLabel(key, value),
		inMap(labelsOf, func(_ gateway, k, v string) (place, bool) { return nil, k == key && v == value }),
	})
	n.checkList(gatewayList{
		"label key", testkit.Value(t.CountByLabelKey(n.ctx, key)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByLabelKey(n.ctx, key, o...) },
		t.PeekAllByLabelKey(key),
		inMap(labelsOf, func(_ gateway, k, v string) (place, bool) { return placeOfText(v), k == key }),
	})
	n.checkList(gatewayList{
		"label value", testkit.Value(t.CountByLabelValue(n.ctx, value)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByLabelValue(n.ctx, value, o...) },
		t.PeekAllByLabelValue(value),
		inMap(labelsOf, func(g gateway, _, v string) (place, bool) { return placeOfText(g.Zone), v == value }),
	})
	n.checkList(gatewayList{
		"backend", testkit.Value(t.CountByBackend(n.ctx, port)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByBackend(n.ctx, port, o...) },
		t.PeekAllByBackend(port),
		inMap(gateway.GetBackends, func(_ gateway, k int32, v *nestedv1.Gateway_Target) (place, bool) {
			return place{int(k)}, v.Port == port
		}),
	})
	n.checkList(gatewayList{
		"health", testkit.Value(t.CountByHealth(n.ctx, primary, health)),
		func(o ...runtime.ReadOption) nf.GatewayRows { return t.ListByHealth(n.ctx, primary, health, o...) },
		t.PeekAllByHealth(primary, health),
		inMap(gateway.GetHealth, func(_ gateway, k bool, v nestedv1.Health) (place, bool) {
			return nil, k == primary && v == health
		}),
	})
}

func (n *gatewayNode) checkPatterns() {
	t, q, port := n.gateways, someRequest(n.r), somePort(n.r)
	check := func(index string, stored nf.GatewayRows, resident iter.Seq2[nf.GatewayKey, gateway], places placer) {
		want := n.scan(index, places)
		n.wantRows("match by "+index, n.valuesOf(stored), want)
		n.wantRows("peek by "+index, peekedGateways(resident), want)
	}
	check("url", t.MatchByURL(n.ctx, q.host, q.path), t.PeekAllByURL(q.host, q.path),
		inList(gateway.GetRules, func(e *nestedv1.Gateway_Rule) (place, bool) {
			return q.placeOfPatterns(e.Host, e.Path)
		}))
	check("port", t.MatchByPort(n.ctx, port, q.path), t.PeekAllByPort(port, q.path),
		inList(gateway.GetRules, func(e *nestedv1.Gateway_Rule) (place, bool) {
			p, ok := q.placeOfPatterns("*", e.Path)
			return p, ok && hasPort(e.Target, port)
		}))
	check("mount", t.MatchByMount(n.ctx, q.path), t.PeekAllByMount(q.path),
		inMap(gateway.GetMounts, func(_ gateway, _, path string) (place, bool) { return q.placeOfPatterns("*", path) }))
}

func TestInvalidPatternsInAMapHaveOneError(t *testing.T) {
	w := nf.NewGatewayWriter(rig.NewLog())
	g := &nestedv1.Gateway{
		Metadata: &nestedv1.Gateway_Metadata{Name: "g"},
		Mounts:   map[string]string{"a": "/", "b": "relative", "c": "/a/*", "d": strings.Repeat("/a", 40)},
	}
	texts := map[string]bool{}
	for range 50 {
		_, err := w.Put(t.Context(), g)
		rig.WantText(t, "the field", rig.WantRejected(t, "put", err, runtime.Validation).Field, "mounts.value")
		texts[err.Error()] = true
	}
	if len(texts) != 1 {
		t.Errorf("the error depends on the map's order: %v", texts)
	}
}

func TestAnUnknownEnumNameInAMapIsIndexedAsItIsRead(t *testing.T) {
	n := newGatewayNode(t, 0)
	n.log.Set("gateway.g", `{"health": {"true": "HEALTH_DRAINING"}}`)
	n.catchUp()
	g, _ := n.gateways.Peek(gatewayKey("g"))
	n.wantRows("by its number", n.valuesOf(n.gateways.ListByHealth(n.ctx, true, g.GetHealth()[true])), []gateway{g})
	n.wantRows("by zero", n.valuesOf(n.gateways.ListByHealth(n.ctx, true, 0)), nil)
}

func TestASecretInAListIsInNoError(t *testing.T) {
	n, secret := newGatewayNode(t, 0), []byte("open-sesame")
	for _, name := range []string{"a", "b"} {
		tokens := []*nestedv1.Gateway_Token{{Hash: secret}, nil, {Hash: secret}}
		n.putGateway(&nestedv1.Gateway{Metadata: &nestedv1.Gateway_Metadata{Name: name}, Tokens: tokens})
	}
	n.catchUp()
	_, _, err := n.gateways.GetByToken(n.ctx, secret)
	e, ok := errors.AsType[*runtime.NotUniqueError](err)
	if !ok || !slices.Equal(e.Keys, []string{"gateway.a", "gateway.b"}) {
		t.Fatalf("got %v, want each of the two rows once", err)
	}
	for _, form := range []string{"%s", "%X"} {
		if strings.Contains(err.Error(), fmt.Sprintf(form, secret)) {
			t.Errorf("the error has the secret: %v", err)
		}
	}
}
