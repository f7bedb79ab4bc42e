//go:build unix

package main

import (
	"fmt"
	"iter"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	matched "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

func TestGetMatchPrintsWhatTheGeneratedMatchYields(t *testing.T) {
	t.Parallel()
	s, ctx := natstest.New(t), testkit.Context(t)
	db := testkit.Value(fold.Open(ctx, nodetest.Connect(t, s), "", matched.Test,
		fold.InMemory(), nodetest.Create, nodetest.Log(t), nodetest.NoBallast))
	t.Cleanup(func() { testkit.Must(t, db.Close()) })
	rules, id := db.Tables.Rule, uint32(0)
	ranges := []string{"10.0.0.0/8", "10.1.2.3", "::/0", "0.0.0.0/0", "10.1.0.0/16"}
	for _, hosts := range [][]string{{"*"}, {"*.example", "a.shop.example"}, {"*.shop.example"}, {"shop.example"}} {
		for _, path := range []string{"/", "/api", "=/api", "/a b"} {
			for _, tenant := range []string{"acme", "a.b", ""} {
				id++
				clients := &ranges[int(id)%len(ranges)]
				rule := &matchedv1.Rule{Id: id, Tenant: tenant, Hosts: hosts, Path: path, Clients: clients}
				testkit.Value(rules.Put(ctx, rule))
			}
		}
	}

	env := map[string]string{"NATS_URL": s.URL(), "FOLD_SCHEMA": filepath.Dir(matchedProto)}
	compare := func(yielded iter.Seq2[matched.RuleRow, error], args ...string) {
		var got, want []string
		for row, err := range yielded {
			testkit.Must(t, err)
			want = append(want, fmt.Sprint(row.Key.ID))
		}
		r := run(t, env, append([]string{"get", "Rule"}, args...)...)
		for _, match := range regexp.MustCompile(`"id":(\d+)`).FindAllStringSubmatch(r.out, -1) {
			got = append(got, match[1])
		}
		if r.code != cli.ExitOK || len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%q: got code %d and the rules %v, want 0 and %v: %s", args, r.code, got, want, r.err)
		}
	}
	for _, c := range []struct{ tenant, url, host, path string }{
		{"acme", "shop.example", "shop.example", "/"},
		{"acme", "A.shop.example:443/api", "A.shop.example:443", "/api"},
		{"a.b", "https://b.a.shop.example/x/../api/v1?q=/", "b.a.shop.example", "/x/../api/v1"},
		{"", "[::1]:80/a%20b", "[::1]:80", "/a b"},
	} {
		compare(rules.MatchByURL(ctx, c.tenant, c.host, c.path), "tenant="+c.tenant, "--match", "by_url="+c.url)
		compare(rules.MatchByIngress(ctx, c.host, c.path), "--match", "by_ingress="+c.url)
	}
	for _, address := range []string{"10.1.2.3", "::ffff:10.1.0.1", "2001:db8::1"} {
		compare(rules.MatchByClient(ctx, netip.MustParseAddr(address)), "--match", "by_client="+address)
	}
}
