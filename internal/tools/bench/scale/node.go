//go:build linux

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	plainv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1"
	plain "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1/unindexedv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects/dir"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/repair"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// answer is a node's reply to each line.
type answer struct {
	Status fold.Status
	// Tables is the size of the sstables that Pebble has written, and Commit the longest commit, since the last line
	// "stats".
	Tables uint64
	Commit time.Duration
	Note   string
}

type database = fold.DB[plain.UnindexedTables]

// runNode opens a node with the default options, apart from those that words name. It then obeys its standard input.
func runNode(url, root, name string, words []string) {
	var tables atomic.Uint64
	var commit atomic.Int64
	nc := rig.Must(fold.Connect(ctx, url))
	options := []fold.Option{fold.Logger(slog.New(slog.NewTextHandler(os.Stderr, nil))), func(c *fold.Config) {
		c.BucketName, c.Store.NoRowFile = bucketName, slices.Contains(words, "norowfile")
		c.Events.Flushed = func(f runtime.Flushed) { commit.Store(max(commit.Load(), int64(f.Store))) }
		c.Store.Events = sizeListener(&tables)
	}}
	if slices.Contains(words, "load") {
		real := rig.Must(natskv.LazyBind(rig.Must(jetstream.New(nc)), bucketName, natskv.BucketConfig{}))
		h := newHistory(real, os.NewFile(3, "rows"))
		options = append(options, func(c *fold.Config) {
			c.Buckets = func(string, fold.BucketConfig, bool) (kv.Bucket, error) { return h, nil }
		})
	}
	if slices.Contains(words, "artifacts") {
		objects := rig.Must(dir.Open(filepath.Join(root, "artifacts"), dir.Options{}))
		options = append(options, fold.Artifacts(objects))
	}
	declared := new(plainv1.Route).ProtoReflect().Descriptor().Options().(*descriptorpb.MessageOptions)
	table := proto.GetExtension(declared, foldv1.E_Table).(*foldv1.Table)
	if slices.Contains(words, "index") { // as if the next release had it in its .proto file
		table.Index = append(table.Index, &foldv1.Index{Name: "by_node", Fields: []string{"node_id"}})
	}
	if slices.Contains(words, "weights") {
		table.Index = append(table.Index, &foldv1.Index{Name: "by_weight", Fields: []string{"weight"}})
	}
	if slices.Contains(words, "upgrade") { // another option acts like another version of fold or of protobuf
		declared.Deprecated = new(true)
	}
	profile(*firstProfile)
	options = append(options, fold.KeepEvictedRows())
	db := rig.Must(fold.Open(ctx, nc, filepath.Join(root, name), plain.Unindexed, options...))
	go logChanges(db)
	out, in := json.NewEncoder(os.Stdout), bufio.NewScanner(os.Stdin)
	rig.Check(out.Encode(answer{Status: db.Status()}))
	for in.Scan() {
		var a answer
		args := strings.Fields(in.Text())
		number := func(i int) int { return rig.Must(strconv.Atoi(args[i])) }
		switch args[0] {
		case "applied":
			rig.Check(db.WaitApplied(ctx, kv.Revision(uint64(number(1)))))
			fmt.Println("{}")
			continue
		case "get":
			a.Note = get(db, number(1), number(2))
		case "lookup":
			a.Note = lookUp(db, number(1))
		case "profile":
			profile(strings.Join(args[1:], " "))
		case "stats":
			a.Tables, a.Commit = tables.Swap(0), time.Duration(commit.Swap(0))
		}
		a.Status = db.Status()
		rig.Check(out.Encode(a))
	}
	pprof.StopCPUProfile()
	rig.Check(db.Close())
}

var firstProfile = flag.String("profile", "", "a node writes a CPU profile of its start to this file")

// profile ends the running CPU profile, and begins another unless path is empty.
func profile(path string) {
	pprof.StopCPUProfile()
	if path != "" {
		rig.Check(pprof.StartCPUProfile(rig.Must(os.Create(path))))
	}
}

func sizeListener(sum *atomic.Uint64) *pebble.EventListener {
	add := func(tables ...pebble.TableInfo) {
		for _, t := range tables {
			sum.Add(t.Size)
		}
	}
	return &pebble.EventListener{
		FlushEnd: func(i pebble.FlushInfo) {
			if !i.Ingest {
				add(i.Output...)
			}
		},
		CompactionEnd: func(i pebble.CompactionInfo) {
			if i.Reason != "move" {
				add(i.Output.Tables...)
			}
		},
		TableIngested: func(i pebble.TableIngestInfo) {
			for _, t := range i.Tables {
				add(t.TableInfo)
			}
		},
	}
}

// logChanges logs what an operator would see of the node, whenever that changes.
func logChanges(db *database) {
	for was := ""; ; time.Sleep(500 * time.Millisecond) {
		s, probe := db.Status(), httptest.NewRecorder()
		db.Handler().ServeHTTP(probe, httptest.NewRequest("GET", "/readyz", nil))
		is := fmt.Sprintf("state=%s readyz=%d owed=%q unconfirmed=%v", s.State, probe.Code, s.Owed, s.Unconfirmed > 0)
		if s.Progress != nil {
			is += " stage=" + s.Progress.Stage
		}
		if is != was {
			was = is
			rig.Logf("%s", is)
		}
	}
}

// get reads n random rows, and checks them. written is the number of updates so far.
func get(db *database, n, written int) string {
	want, keys, times := make([]*routesv1.Route, n), make([]plain.RouteKey, n), make([]float64, n)
	for i := range n {
		k := rand.IntN(*rows)
		before, after := update(k)
		keys[i], want[i] = keyOf(before), before
		if k < written {
			want[i] = after
		}
	}
	var sum float64
	for i, key := range keys {
		began := time.Now()
		got, _, err := db.Tables.Route.Get(ctx, key)
		times[i] = rig.Micros(time.Since(began))
		sum += times[i]
		if err != nil || got.GetOrigin() != want[i].GetOrigin() || got.GetWeight() != want[i].GetWeight() {
			rig.Fatalf("Get of %v returns %v and %v, not %v", key, got, err, want[i])
		}
	}
	return fmt.Sprintf("p50 %.1f µs, p90 %.1f µs", rig.Median(times), rig.Quantile(times, 0.9))
}

// lookUp checks that the index by_node has some random rows, and returns the median time of a list.
func lookUp(db *database, written int) string {
	var times []float64
	for range 1000 {
		r, _ := update(written + rand.IntN(*rows-written))
		found, node := false, runtime.NewIndexKey(runtime.AppendESC(nil, r.NodeId), nil)
		began := time.Now()
		list := runtime.ListIndex[plain.RouteKey, *plainv1.Route](ctx, db.Tables.Route.Table, "by_node", node)
		for row, err := range list {
			found = rig.Must(row.Key, err) == keyOf(r) || found
		}
		times = append(times, rig.Micros(time.Since(began)))
		if !found {
			rig.Fatalf("the index lacks %v", keyOf(r))
		}
	}
	return fmt.Sprintf("%.0f µs", rig.Median(times))
}

// runAudit runs a node's routine audit on its closed store, which saves waiting ten minutes for it. With drops, the
// bucket also has a table that drops expired rows, although none of the rows is in that.
func runAudit(url, path string, drops bool) {
	js := rig.Must(jetstream.New(rig.Must(fold.Connect(ctx, url))))
	bucket := rig.Must(natskv.LazyBind(js, bucketName, natskv.BucketConfig{}))
	s := rig.Must(pebblestore.Kind().Open(path))
	q := repair.AuditRequest{
		Cursor: s.Cursor(), Owed: kv.PendingAudit{Why: kv.AuditMarkers, At: s.Cursor().Revision()},
		WaitApplied: func(context.Context, uint64) error { return nil },
	}
	if drops {
		q.Tables.Kind = func(string) protocol.RowKind { return protocol.RowKept }
		q.Tables.Transient = rig.Must(kv.Prefixes("token."))
	}
	var r repair.Report
	rig.Must(repair.New(bucket, s, nil, kv.Scope{}, repair.Options{Mode: repair.Continue}).Audit(ctx, q, &r))
	repeat(answer{Note: fmt.Sprintf("%s; read %d rows, listed %d keys", r.Plan, r.Rows, r.Listed)})
}

// repeat gives an answer at once, and again for each line.
func repeat(a answer) {
	for in, more := bufio.NewScanner(os.Stdin), true; more; more = in.Scan() {
		rig.Check(json.NewEncoder(os.Stdout).Encode(a))
	}
}
