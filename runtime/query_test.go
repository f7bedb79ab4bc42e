package runtime_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	indexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1"
	ix "github.com/typedfold/fold/internal/testkit/foldtest/gen/indexed/v1/indexedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// sixHosts returns a table with the hosts a to f. Each is followed by two keys that are no rows of it.
func sixHosts(t *testing.T) ix.HostTable {
	log := rig.NewLog()
	for name := range strings.SplitSeq("abcdef", "") {
		rig.SetHost(t, log, &indexedv1.Host{Region: "eu", Name: name, NodeId: "n"})
		log.Set("host.eu."+name+".note", "")
		log.Set("host.eu."+name+"rejected", "\xff")
	}
	f := rig.StartCodec(t, log, ix.HostDesc, runtime.Options{})
	f.UpToDate(t)
	return ix.HostTable{Table: f.Table}
}

type hostListing func(...runtime.ReadOption) ix.HostRows

func (list hostListing) reversed(o ...runtime.ReadOption) ix.HostRows {
	return list(append(o, runtime.Reverse())...)
}

// page returns the names of up to size rows, and the next token, from inside its loop.
func (list hostListing) page(t *testing.T, token string, size int) (string, string) {
	var names, next string
	for row, err := range list(runtime.Page(token, &next)) {
		testkit.Must(t, err)
		names += row.Value.GetName()
		if len(names) == size {
			return names, next
		}
	}
	return names, next
}

func hostListings(ctx context.Context, hosts ix.HostTable) (all, byNode, cToD hostListing) {
	c, d := runtime.Incl(ix.HostKey{Region: "eu", Name: "c"}), runtime.Incl(ix.HostKey{Region: "eu", Name: "d"})
	all = func(o ...runtime.ReadOption) ix.HostRows { return hosts.List(ctx, ix.HostAll(), o...) }
	byNode = func(o ...runtime.ReadOption) ix.HostRows { return hosts.ListByNode(ctx, "n", o...) }
	cToD = func(o ...runtime.ReadOption) ix.HostRows { return hosts.Range(ctx, c, d, o...) }
	return all, byNode, cToD
}

func TestPageTokenOnAReturnFromTheLoop(t *testing.T) {
	all, byNode, cToD := hostListings(testkit.Context(t), sixHosts(t))
	for _, c := range []struct {
		list hostListing
		want []string
	}{
		{all, []string{"ab", "cd", "ef"}},
		{all, []string{"abcd", "ef"}},
		{all.reversed, []string{"fed", "cba"}},
		{byNode, []string{"abc", "def"}},
		{byNode.reversed, []string{"fedcb", "a"}},
		{cToD, []string{"c", "d"}},
	} {
		var pages []string
		for token := ""; len(pages) == 0 || token != "" && len(pages) < 10; {
			var names string
			names, token = c.list.page(t, token, len(c.want[0]))
			pages = append(pages, names)
		}
		if !slices.Equal(pages, c.want) {
			t.Errorf("pages %q, want %q", pages, c.want)
		}
	}
}

func TestPageTokenAfterAnError(t *testing.T) {
	hosts := sixHosts(t)
	ctx, cancel := context.WithCancel(testkit.Context(t))
	defer cancel()
	var names, next string
	var last error
	for row, err := range hosts.List(ctx, ix.HostAll(), runtime.Page("", &next)) {
		names, last = names+row.Key.Name, err
		cancel()
	}
	all, _, _ := hostListings(testkit.Context(t), hosts)
	if rest, _ := all.page(t, next, 6); names != "a" || rest != "bcdef" || !errors.Is(last, context.Canceled) {
		t.Errorf("%q with %v, and then %q", names, last, rest)
	}
}

// A range accepts the tokens of the whole table, so one can name a row on either side of it.
func TestPageTokenNeverWidensARange(t *testing.T) {
	all, _, cToD := hostListings(testkit.Context(t), sixHosts(t))
	check := func(whole, part hostListing, wants ...string) {
		for i, want := range wants {
			var token string
			rig.Collect(t, whole(runtime.Limit(i+1), runtime.Page("", &token)))
			if got, _ := part.page(t, token, 6); got != want {
				t.Errorf("after %d rows of the table, the range has %q, want %q", i+1, got, want)
			}
		}
	}
	check(all, cToD, "cd", "cd", "d", "", "")
	check(all.reversed, cToD.reversed, "dc", "dc", "c", "", "")
}

// Clients hold tokens across an upgrade or a rollback, so these must never change.
func TestPageTokensOfEarlierReleases(t *testing.T) {
	all, byNode, _ := hostListings(testkit.Context(t), sixHosts(t))
	for _, c := range []struct {
		list        hostListing
		token, rest string
	}{
		{all, "ZVuICGV1AGI", "cdef"},
		{all.reversed, "PFvmvmV1AGU", "dcba"},
		{byNode, "lcScbmV1AGI", "cdef"},
	} {
		var token string
		rig.Collect(t, c.list(runtime.Limit(2), runtime.Page("", &token)))
		if token != c.token {
			t.Errorf("token %q, want %q", token, c.token)
		} else if got, _ := c.list.page(t, c.token, 6); got != c.rest {
			t.Errorf("token %q leads to %q, want %q", c.token, got, c.rest)
		}
	}
}
