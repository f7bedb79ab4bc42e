//go:build linux

// Command scale measures the life of a large fold, whose bucket holds the last 0.75% of its writes. Node a loads the
// rows and exports them. Node b starts from its artifacts. Each is a process of its own, and the figures are that
// process's alone. A run needs 1.2 kB of disk for each row.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/natskv"
)

const bucketName = "edge"

const allSteps = "load,reads,updates,kill,behind,export,bootstrap,repair,late,audit,pebble,upgrade,index,moves"

var (
	rows     = rig.Count("rows", 1_000_000, "a multiple of 10,000")
	only     = flag.String("steps", allSteps, "what to measure; each needs what those before it leave")
	keep     = flag.String("dir", "", "keep the bucket and the stores here, so that another run can go on")
	profiles = flag.String("profiles", "", "write a CPU profile of each line to this folder")

	ctx     = context.Background()
	root    string
	server  rig.Server
	js      jetstream.JetStream
	checked int // stores
	// state is what has been written to the bucket.
	state struct {
		Updates int
		Want    digest
	}
	// exporter is node a while it runs with the option Artifacts.
	exporter *node
	// moving is true once updates give their rows another node.
	moving bool
)

var steps = map[string]func(){
	"load": load, "reads": reads, "updates": updates, "kill": kill, "behind": behind, "export": export,
	"bootstrap": bootstrap, "repair": repairs, "late": late, "audit": audit, "pebble": pebbleReads,
	"upgrade": upgrade, "index": index, "moves": moves,
}

func main() {
	rig.Main(func() {
		switch args := flag.Args(); {
		case len(args) == 0:
			measure()
		case slices.Contains(args[4:], "audit"):
			runAudit(args[1], filepath.Join(args[2], args[3]), slices.Contains(args[4:], "drops"))
		default:
			runNode(args[1], args[2], args[3], args[4:])
		}
	})
}

func measure() {
	debug.SetGCPercent(2000) // making up rows leaves only garbage
	if *rows%10_000 != 0 {
		rig.Fatalf("%d rows are not a multiple of 10,000", *rows)
	}
	root = filepath.Join(cmp.Or(*keep, rig.TempDir()), fmt.Sprint(*rows))
	server = rig.StartNATS(filepath.Join(root, "nats"))
	defer server.Stop()
	js = rig.Must(jetstream.New(rig.Must(nats.Connect(server.URL))))
	if saved, err := os.ReadFile(filepath.Join(root, "state")); err == nil {
		rig.Check(json.Unmarshal(saved, &state))
	}
	rig.PrintConditions(1)
	fmt.Printf(head, rig.Whole(*rows))
	for name := range strings.SplitSeq(*only, ",") {
		if steps[name] == nil {
			rig.Fatalf("there is no step %q", name)
		}
		rig.Logf("step %s", name)
		steps[name]()
	}
	stopExporter()
	fmt.Printf("\nsame rows in each Get and in %d whole stores; key and value have %d B on average\n",
		checked, state.Want.Bytes/state.Want.Rows)
}

func save() {
	rig.Check(os.WriteFile(filepath.Join(root, "state"), rig.Must(json.Marshal(state)), 0o600))
}

func lastRevision() int { return *rows + state.Updates }

// write sends n updates. If there is a follower, it waits for that after each hundred.
func write(n int, follower *node) {
	for i := range n {
		before, after := update(state.Updates)
		if moving && after != nil {
			after.NodeId = route(state.Updates).NodeId
		}
		key, value := encode(before)
		state.Want.add(-1, key, value)
		m := &nats.Msg{Subject: "$KV." + bucketName + "." + key, Header: nats.Header{"KV-Operation": {"DEL"}}}
		if after != nil {
			_, value = encode(after)
			state.Want.add(1, key, value)
			m.Header, m.Data = nil, value
		}
		ack := rig.Must(js.PublishMsgAsync(m))
		state.Updates++
		if i%100 < 99 && i < n-1 {
			continue
		}
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			rig.Check(err)
		}
		if follower != nil {
			follower.ask("applied", lastRevision())
		}
	}
	save()
}

// createBucket makes a bounded bucket that has evicted all rows but the last.
func createBucket() {
	const messageBytes = 235
	size := int64(*rows) * messageBytes * 75 / 10_000
	rig.Must(natskv.Open(ctx, js, bucketName, natskv.BucketConfig{MaxBytes: size, DiscardOld: true}))
	config := rig.Must(js.Stream(ctx, "KV_"+bucketName)).CachedInfo().Config
	rig.Check(js.DeleteStream(ctx, config.Name))
	config.FirstSeq = uint64(*rows)
	rig.Must(js.CreateStream(ctx, config))
	key, value := encode(route(*rows - 1))
	rig.Must(js.Publish(ctx, "$KV."+bucketName+"."+key, value))
}

func load() {
	createBucket()
	r, w, err := os.Pipe()
	rig.Check(err)
	a := launch("load", "a", r, "load")
	rig.Check(r.Close())
	state.Want = writeRows(w)
	save()
	a.answer()
	a.end("First load, without NATS, until Open returns", *rows)
	a.begin("after-load")
	a.settle()
	a.end("The work after it", *rows, diskNote(a.dir()))
	a.stop()
}

func (n *node) gets(step, line string, count int) {
	n.begin(step)
	note := n.ask("get", count, state.Updates).Note
	n.end(line+" (the CPU includes making the keys)", count, note)
}

const coldGets = 2000

func reads() {
	warm(filepath.Join(root, "a"), "*.hash")
	a := start("", "a")
	a.end("Clean restart", 1)
	a.settle()
	a.ask("get", 200_000, state.Updates)
	a.gets("get", "Get, warm", 200_000)
	a.stop()
	evict(a.dir())
	a = start("", "a")
	a.end("Clean restart, cold", 1)
	a.gets("", "Get, cold", coldGets)
	a.begin("")
	write(300, a)
	a.end("Updates, cold", 300)
	a.stop()
	warm(a.dir(), "*.hash")
}

// rebuilt returns a function that says whether the node has built its row file since the call.
func rebuilt(n *node) func() string {
	was := n.rowFile()
	return func() string { return fmt.Sprint("row file built again: ", n.rowFile() != was) }
}

func updates() {
	a := start("", "a")
	a.settle()
	note := rebuilt(a)
	a.begin("updates")
	write(*rows/100, a)
	a.settle()
	a.end("Updates of 1%, a hundred at a time", *rows/100, note())
	a.stop()
}

func kill() {
	a := start("", "a")
	write(100, a)
	time.Sleep(2 * time.Second) // until they are durable; without a later commit the row file would still be sealed
	a.peaks()
	a.Kill()
	a = start("", "a")
	a.end("Start after kill -9", 1)
	a.begin("after-kill")
	a.settle()
	a.end("The work after it", *rows)
	a.stop()
}

func behind() {
	write(*rows/200, nil)
	a := start("behind", "a")
	a.ask("applied", lastRevision())
	a.settle()
	a.end("Restart that has missed 0.5%, and the work after it", *rows/200, diskNote(a.dir()))
	a.stop()
}

func startExporter() *node {
	if exporter == nil {
		exporter = start("", "a", "artifacts")
		exporter.settle()
	}
	return exporter
}

func stopExporter() {
	if exporter != nil {
		exporter.stop()
		exporter = nil
	}
}

func newestArtifact() artifact.Manifest {
	pointer := filepath.Join(root, "artifacts", bucketName+".manifest.json")
	return rig.Must(artifact.Parse(rig.Must(os.ReadFile(pointer))))
}

func exportNote() string {
	m := newestArtifact()
	return fmt.Sprintf("%d files, %.0f B a row", len(m.Files), float64(m.Size())/float64(*rows))
}

func export() {
	exporter = start("export", "a", "artifacts")
	exporter.AwaitLog("artifact published")
	exporter.end("Export round", *rows, exportNote())
}

func bootstrap() {
	evict(filepath.Join(root, "a")) // it would crowd out the files of node b
	rig.Check(os.RemoveAll(filepath.Join(root, "b")))
	b := start("bootstrap", "b", "artifacts")
	b.ask("applied", lastRevision())
	b.end("New node from the artifact, until Open returns", *rows)
	b.begin("after-bootstrap")
	b.settle()
	b.end("The work after it", *rows, diskNote(b.dir()))
	b.ask("get", 10_000, state.Updates)
	b.stop()
}

// missOnePercent writes more than the bucket holds, while only node a runs.
func missOnePercent() {
	a := startExporter()
	warm(a.dir(), "*.hash")
	a.begin("")
	write(*rows/100, a)
	a.settle()
	a.end("Updates of another 1%", *rows/100)
}

func repairNote(s answer) string {
	r := s.Status.Repair
	return fmt.Sprintf("%s: %d put, %d deleted, %d unconfirmed", r.Plan, r.Put, r.Deleted, s.Status.Unconfirmed)
}

func repairs() {
	missOnePercent()
	stopExporter()
	rig.Check(os.RemoveAll(filepath.Join(root, "artifacts")))
	rig.Check(os.Mkdir(filepath.Join(root, "artifacts"), 0o700))
	exporter = start("export-again", "a", "artifacts")
	exporter.AwaitLog("artifact published")
	exporter.end("Export round after that", *rows, exportNote())
	b := start("repair", "b", "artifacts")
	b.ask("applied", lastRevision())
	b.settle()
	b.end("Repair of an expired cursor, 1% differs", *rows, repairNote(b.ask("status")))
	b.stop()
	checkRows(b.dir())
}

// late is a repair for which the newest artifact is too old, so the rows come in pages.
func late() {
	missOnePercent()
	b := start("late", "b", "artifacts")
	b.ask("applied", lastRevision())
	b.end("The same, but from a peer's pages", *rows, repairNote(b.ask("status")))
	b.stop()
	checkRows(b.dir())
}

func audit() {
	stopExporter()
	for _, drops := range []string{"", "drops"} {
		n := launch("", "a", nil, "audit", drops)
		line := map[string]string{"": "Routine audit", "drops": "The same, beside a table that drops rows"}[drops]
		n.end(line, *rows, n.answer().Note)
		n.stop()
	}
}

// pebbleReads reads as a store does that is too large for a row file.
func pebbleReads() {
	stopExporter()
	a := start("", "a", "norowfile")
	a.AwaitQuiet()
	warm(a.dir(), "*.sst")
	a.ask("get", 50_000, state.Updates)
	a.gets("get-pebble", "Get without the row file, warm", 50_000)
	a.stop()
	evict(a.dir())
	a = start("", "a", "norowfile")
	a.gets("", "Get without the row file, cold", coldGets)
	a.stop()
}

func upgrade() {
	stopExporter()
	b := start("upgrade", "b", "upgrade")
	b.end("Start after an upgrade of fold or protobuf, until Open returns", *rows)
	b.stop()
}

func index() {
	stopExporter()
	b := start("index", "b", "index")
	b.end("Start that adds an index, until Open returns", *rows)
	b.begin("after-index")
	b.settle()
	b.end("The work after it", *rows, diskNote(b.dir()))
	b.ask("lookup", state.Updates)
	b.stop()
}

// moves sends updates that change two indexes, and lists one of them before and after.
func moves() {
	stopExporter()
	b := start("", "b", "index", "weights")
	b.settle()
	before, updates := b.ask("lookup", state.Updates).Note, min(*rows/5, 200_000)
	moving = true
	b.begin("moves")
	write(updates, b)
	b.settle()
	b.end("Updates that change two indexes, a hundred at a time", updates,
		"a list took "+before+" before, and "+b.ask("lookup", state.Updates).Note+" after")
	b.stop()
	checkRows(b.dir())
}
