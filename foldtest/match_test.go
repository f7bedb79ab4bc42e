package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	mf "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1/matchedv1fold"
)

func putRules(t *testing.T, db *fold.DB[mf.TestTables], rules ...*matchedv1.Rule) {
	t.Helper()
	for _, r := range rules {
		if _, err := db.Tables.Rule.Put(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
}

// wantRules checks the IDs of the rules that match, in memory and in the store.
func wantRules(t *testing.T, db *fold.DB[mf.TestTables], host, path string, want ...uint32) {
	t.Helper()
	var resident, stored []uint32
	for key := range db.Tables.Rule.PeekAllByURL("", host, path) {
		resident = append(resident, key.ID)
	}
	for row, err := range db.Tables.Rule.MatchByURL(t.Context(), "", host, path) {
		if err != nil {
			t.Fatal(err)
		}
		stored = append(stored, row.Key.ID)
	}
	first, _ := db.Tables.Rule.PeekByURL("", host, path)
	if !slices.Equal(resident, want) || !slices.Equal(stored, want) || first.GetId() != append(want, 0)[0] {
		t.Errorf("%.60q %.60q: memory %v, store %v, first %d; want %v", host, path, resident, stored, first.GetId(), want)
	}
}

func TestSyncShowsTheWritesOfAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := foldtest.Shared()
		slow := fold.Hooks(mf.RuleDesc, nil, func(context.Context, []mf.RuleEvent) error {
			time.Sleep(time.Second)
			return nil
		})
		writer, router := foldtest.Open(t, mf.Test, shared), foldtest.Open(t, mf.Test, shared, slow, fold.Resident(mf.RuleDesc))
		for id := uint32(1); id <= 3; id++ {
			host := fmt.Sprintf("app%d.example.com", id)
			putRules(t, writer, &matchedv1.Rule{Id: id, Hosts: []string{host}})
			wantRules(t, router, host, "/")
			if err := router.Sync(t.Context()); err != nil {
				t.Fatal(err)
			}
			wantRules(t, router, host, "/", id)
		}
	})
}

func TestMatchOfOddRequests(t *testing.T) {
	db := foldtest.Open(t, mf.Test, fold.Resident(mf.RuleDesc))
	longHost := strings.Repeat("a.", 125) + "com"
	longPath, deepPath := "/"+strings.Repeat("p", 1023), strings.Repeat("/d", 32)
	putRules(t, db,
		&matchedv1.Rule{Id: 1, Hosts: []string{"*"}},
		&matchedv1.Rule{Id: 2, Hosts: []string{"*.example.com", "a.example.com", "A.EXAMPLE.COM."}},
		&matchedv1.Rule{Id: 3, Hosts: []string{"*.bücher.example", "2001:db8::1", "192.0.2.1", longHost}},
		&matchedv1.Rule{Id: 4, Hosts: []string{"*"}, Path: "/admin"},
		&matchedv1.Rule{Id: 5, Hosts: []string{"*"}, Path: longPath},
		&matchedv1.Rule{Id: 6, Hosts: []string{"*"}, Path: deepPath},
		&matchedv1.Rule{Id: 7, Hosts: []string{"*"}, Path: "/a b/é"})
	huge := strings.Repeat("9", 1<<20)
	for id, hosts := range map[uint32][]string{
		2: {"a.example.com:", "_x.example.com.:0", "a.example.com:" + huge, "a。example。com"},
		3: {"x.BÜCHER.example:80", "x.xn--bcher-kva.example", "[2001:DB8:0::1%eth0]:443", "2001:db8::1", "[::ffff:192.0.2.1]", "192.0.2.1.:80", longHost + "."},
	} {
		for _, host := range hosts {
			wantRules(t, db, host, "/", id, 1)
		}
	}
	for _, host := range []string{"", ".", ":", "[", "[]", "]:1", "example.com", ".example.com", "a..example.com", "*.example.com", "a.example.com..",
		"a.example.com\x00", "\xff.example.com", "a.example.com:http", "u@a.example.com", "192.0.2.01", "[192.0.2.1]", "a." + longHost, huge, huge + ".example.com"} {
		wantRules(t, db, host, "/", 1)
	}
	for path, want := range map[string][]uint32{
		"/admin%2Fx": {4, 1}, "/open%2F..%2Fadmin": {4, 1}, "/%61dmin": {4, 1}, "/../../admin/%00": {4, 1}, "/admin/" + huge: {4, 1},
		"/" + huge + "/../admin": {4, 1}, strings.Repeat("/d", 1000) + strings.Repeat("/..", 1000) + "/admin": {4, 1},
		"/admin/..": {1}, "/admin%252Fx": {1}, "/admin%00": {1}, "/admin%01": {1}, "/admin;x": {1}, "/admin%FF": {1}, "": {1},
		longPath + "/x": {5, 1}, longPath + "x": {1}, deepPath + "/d": {6, 1}, "/a%20b/%C3%A9": {7, 1},
	} {
		req, err := http.NewRequest(http.MethodGet, "http://other"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		wantRules(t, db, req.Host, req.URL.Path, want...)
	}
	if _, ok := db.Tables.Rule.PeekByClient(netip.Addr{}); ok {
		t.Error("the zero address matches")
	}
}

func TestMatchAfterChangesOfRepeatedPatternsAndARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := []fold.Option{foldtest.Shared(), foldtest.Disk(), fold.Resident(mf.RuleDesc)}
		db := foldtest.Open(t, mf.Test, opts...)
		putRules(t, db,
			&matchedv1.Rule{Id: 1, Hosts: []string{"a.com"}},
			&matchedv1.Rule{Id: 2, Hosts: []string{"b.com", "B.com", "b.com.", "c.com"}},
			&matchedv1.Rule{Id: 2, Hosts: []string{"c.com", "c.com"}, Path: "/x"})
		_, err := db.Tables.Rule.Put(t.Context(), &matchedv1.Rule{Id: 1, Hosts: []string{"b.com", ""}})
		if _, ok := errors.AsType[*fold.Rejection](err); !ok {
			t.Errorf("Put of an empty pattern returns %v", err)
		}
		check := func() {
			wantRules(t, db, "a.com", "/", 1)
			wantRules(t, db, "b.com", "/x")
			wantRules(t, db, "c.com", "/")
			wantRules(t, db, "c.com", "/x", 2)
		}
		check()
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		db = foldtest.Open(t, mf.Test, opts...)
		check()
	})
}

func TestARejectedRowDoesNotMatch(t *testing.T) {
	db := foldtest.Open(t, mf.Test, fold.Resident(mf.RuleDesc), fold.Hooks(mf.RuleDesc, nil, func(_ context.Context, events []mf.RuleEvent) error {
		for _, e := range events {
			if e.New.GetPath() == "/bad" {
				return fold.Reject(e, errors.New("bad"))
			}
		}
		return nil
	}))
	putRules(t, db, &matchedv1.Rule{Id: 1, Hosts: []string{"a.com"}})
	if _, err := db.Tables.Rule.Put(t.Context(), &matchedv1.Rule{Id: 1, Hosts: []string{"b.com"}, Path: "/bad"}); err == nil {
		t.Error("the row was accepted")
	}
	wantRules(t, db, "a.com", "/", 1)
	wantRules(t, db, "b.com", "/bad")
}
