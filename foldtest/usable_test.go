package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"google.golang.org/protobuf/proto"
)

// judgedTable is a table whose rows have a number from 1 and a text.
type judgedTable struct {
	put func(t *testing.T, db *fold.DB[ft.TestTables], id uint32, text string) (key string)
	// judge returns an option that rejects the rows for whose text check fails.
	judge func(check func(text string) error) fold.Option
}

func judgeBy[K fold.Key, V proto.Message](
	follow bool, desc *fold.Desc[K, V], text func(V) string,
) func(func(string) error) fold.Option {
	return func(check func(string) error) fold.Option {
		if !follow {
			return fold.Derive(desc, func(row V) (bool, error) { return true, check(text(row)) }).Option()
		}

		return fold.Follow(func(_ context.Context, c fold.Changes) (bad error) {
			for _, e := range fold.Events(c, desc) {
				if err := check(text(e.New)); err != nil && !e.Gone {
					bad = errors.Join(bad, fold.Reject(e, err))
				}
			}
			return bad
		}, desc)
	}
}

func judgedTables() map[string]judgedTable {
	putRoute := func(t *testing.T, db *fold.DB[ft.TestTables], id uint32, text string) string {
		key := ft.RouteKey{Tenant: "t", Domain: fmt.Sprint(id)}
		row := &foldtestv1.Route{Tenant: key.Tenant, Domain: key.Domain, NodeId: text}
		foldtest.PutRaw(t, db, key.String(), testkit.Value(proto.Marshal(row)))
		return key.String()
	}
	putDropped := func(t *testing.T, db *fold.DB[ft.TestTables], id uint32, text string) string {
		key := ft.DroppedKey{ID: id}.String()
		foldtest.PutRaw(t, db, key, testkit.Value(proto.Marshal(&foldtestv1.Dropped{Id: id, Text: text})))
		return key
	}

	tables := map[string]judgedTable{}
	for name, follow := range map[string]bool{"Derive": false, "Follow": true} {
		tables[name+" keeps"] = judgedTable{putRoute, judgeBy(follow, ft.RouteDesc, (*foldtestv1.Route).GetNodeId)}
		tables[name+" drops"] = judgedTable{putDropped, judgeBy(follow, ft.DroppedDesc, (*foldtestv1.Dropped).GetText)}
	}
	return tables
}

func goodRelease(text string) error {
	if text == "bad" {
		return errors.New("a bad row")
	}
	return nil
}

func badRelease(string) error { return errors.New("a bad release") }

// restarts returns a function that closes the last node, and starts the next one on its bucket and store.
func restarts(t *testing.T, log *testkit.Log) func(fold.Option) *fold.DB[ft.TestTables] {
	bucket := foldtest.Shared()
	disk := foldtest.Disk()
	logger := fold.Logger(slog.New(slog.NewTextHandler(log, nil)))

	var db *fold.DB[ft.TestTables]
	return func(o fold.Option) *fold.DB[ft.TestTables] {
		if db != nil {
			testkit.Must(t, db.Close())
		}
		db = foldtest.Open(t, ft.Test, bucket, disk, logger, o)
		testkit.Must(t, db.WaitHydrated(t.Context()))
		return db
	}
}

func TestAReadyNodeIsReadyAfterARestart(t *testing.T) {
	for name, table := range judgedTables() {
		t.Run(name, func(t *testing.T) {
			start := restarts(t, testkit.NewLog(t, "the node"))
			table.put(t, start(table.judge(goodRelease)), 1, "bad")

			for i := range 3 {
				if err := start(table.judge(goodRelease)).Ready(); err != nil {
					t.Fatalf("after restart %d, Ready returns %v, want nil", i+1, err)
				}
			}
		})
	}
}

func TestAReleaseThatRejectsEveryRowStaysUnready(t *testing.T) {
	const warning = "fold: not ready, since the program rejects every row"

	for name, table := range judgedTables() {
		t.Run(name, func(t *testing.T) {
			log := testkit.NewLog(t, "the node")
			start := restarts(t, log)
			db := start(table.judge(goodRelease))
			key := table.put(t, db, 1, "good")
			table.put(t, db, 2, "bad") // so that the store has a mark beyond the good row

			for i := range 3 {
				if start(table.judge(badRelease)).Ready() == nil {
					t.Fatalf("start %d of the bad release is ready", i+1)
				}
				if got := strings.Count(log.String(), warning); got != i+1 {
					t.Fatalf("%d starts have logged %d warnings, want one each", i+1, got)
				}
			}
			if _, line, _ := strings.Cut(log.String(), warning); !strings.Contains(line, "key="+key+" hint=") {
				t.Errorf("no warning names the key %s", key)
			}

			if err := start(table.judge(goodRelease)).Ready(); err != nil {
				t.Errorf("after a rollback, Ready returns %v, want nil", err)
			}
		})
	}
}
