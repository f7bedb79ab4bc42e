package main

import (
	"errors"
	"log/slog"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	tallyv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/internal/testkit/novatest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/foldhttp"
)

func TestVerbsOnAProjection(t *testing.T) {
	ok := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	want := func(code int, pattern string, args ...string) {
		t.Helper()
		if r := run(t, nil, args...); r.code != code || !regexp.MustCompile("(?s)"+pattern).MatchString(r.out+r.err) {
			t.Errorf("%q: code %d, want %d and %s:\n%s%s", args, r.code, code, pattern, r.out, r.err)
		}
	}
	const addr = "nova://test/hits"
	dir, export := t.TempDir(), filepath.Join(t.TempDir(), "export")
	url := novatest.New(t)
	c, err1 := client.New(url)
	s, err2 := kinds[storePebble](dir)
	ok(err1, err2, c.CreateStream(testkit.Context(t), addr, client.StreamConfig{}))
	var clock atomic.Uint64
	p, err := tf.ProjectHits(testkit.Context(t), tf.NewHitsStream(c, addr), s, func(tx *tf.HitsTx, r tf.HitsRecord) error {
		return tx.Page.Put(&tallyv1.Page{Id: r.Value.Page, Hits: clock.Load() * uint64(r.Value.Page)})
	}, runtime.ProjectionOptions{Logger: slog.New(slog.DiscardHandler)})
	ok(err)
	defer func() { ok(p.Close()) }()
	_, err = p.Decide(testkit.Context(t), func(tf.HitsView) ([]*tallyv1.Hit, error) { return []*tallyv1.Hit{{}, {Page: 7}}, nil })
	ok(err)
	key := tf.PageKey{ID: 7}.String()

	want(cli.ExitUnreachable, "foldhttp.Handler", "verify", "--replay", dir)
	foldhttp.Handler(p.Fold)
	want(cli.ExitOK, "Applied 2 records of "+addr+".*differ: 0", "verify", "--replay", dir)
	want(cli.ExitOK, addr+".*live", "top", dir)
	want(cli.ExitOK, addr+".*live", "status", dir)
	want(cli.ExitOK, key, "rows", dir, "--keys")
	clock.Add(1)
	want(cli.ExitFailed, "differ: 1\n  "+key, "verify", "--replay", dir)
	want(cli.ExitFailed, `"differences": 1`, "verify", "--replay", "--json", dir)
	_, err = c.Append(testkit.Context(t), addr, client.Record{})
	ok(err, p.WaitApplied(testkit.Context(t), runtime.Seq(3)))
	_, err = c.Trim(testkit.Context(t), addr, 2)
	ok(err)
	want(cli.ExitFailed, "trimmed.*Repair.Source", "verify", "--replay", dir)

	ok(p.Close())
	want(cli.ExitOK, "cursor 3", "export", dir, "--to", export)
	want(cli.ExitOK, "is good.*"+addr+".*page: +2", "verify", export)
}
