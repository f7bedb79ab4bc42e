// Command writes measures a node's writes a second, from several callers. Most have keys of their own.
// Each table has new servers, with files in $TMPDIR. The node is connected to the primary of its bucket.
package main

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

const (
	allOps   = "put,create,recreate,update,mutate,counter,mix,delete,delete-at,batch,bare-batch"
	allModes = "plain,fence,session"
	bucket   = "writes"
)

var (
	ops      = flag.String("ops", allOps, "the kinds of write; bare-batch runs only in the mode plain")
	modes    = flag.String("modes", allModes, "how the node writes")
	replicas = flag.String("replicas", "1,3", "the numbers of replicas")
	callers  = flag.String("callers", "1,4,32", "the numbers of callers")
	duration = flag.Duration("time", 400*time.Millisecond, "how long the callers of one cell start writes")
	rounds   = rig.Count("rounds", 1, "rounds; a cell is their median")
	rtt      = flag.Duration("rtt", 0, "add this to the round trip between the callers and the server")
	beside   = flag.Int("beside", 0, "rows a second that another connection puts into the bucket with bare nats.go")
	profile  = flag.String("cpuprofile", "", "write a CPU profile to this file; it includes the preparation of rows")
)

func main() {
	rig.Main(func() {
		chosenOps, chosenModes := choose(*ops, allOps), choose(*modes, allModes)
		if *profile != "" {
			file := rig.Must(os.Create(*profile))
			defer file.Close()
			rig.Check(pprof.StartCPUProfile(file))
			defer pprof.StopCPUProfile()
		}
		rig.PrintConditions(*rounds)
		fmt.Printf("Writes a second, for %v each. Added to the round trip: %v. Another client's puts a second: %d.\n\n",
			*duration, *rtt, *beside)
		for _, n := range rig.Counts(*replicas) {
			for _, mode := range chosenModes {
				printTable(mode, n, chosenOps)
				rig.KillAll()
			}
		}
	})
}

func choose(list, all string) []string {
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(strings.Split(all, ","), name) {
			rig.Fatalf("%q is not one of %s", name, all)
		}
	}
	return names
}

func printTable(mode string, replicas int, ops []string) {
	servers := rig.StartNATSCluster(replicas)
	primary := synthetic.CreateBucket(servers, bucket).URL
	kinds, putBeside, closeNode := openNode(mode, primary)
	defer closeNode()
	if mode == "plain" && slices.Contains(ops, "bare-batch") {
		nc := connect(synthetic.CreateBucket(servers, bareBucket).URL)
		defer nc.Close()
		kinds["bare-batch"] = bareBatches(nc)
	}
	if *beside > 0 {
		defer writeBeside(primary, putBeside)()
	}
	run(4, *duration/4, kinds["put"].prepare(4)) // warms up

	table := rig.Table{Title: fmt.Sprintf("Mode: %s. Replicas: %d. Callers:", mode, replicas)}
	for _, n := range rig.Counts(*callers) {
		table.Ours = append(table.Ours, fmt.Sprint(n))
	}
	var failures string
	for range *rounds {
		for _, op := range ops {
			kind, ok := kinds[op]
			if !ok {
				continue
			}
			for _, n := range rig.Counts(*callers) {
				r := run(n, *duration, kind.prepare(n))
				table.Add(kind.title, fmt.Sprint(n), r.rate)
				if r.failed > 0 {
					failures += fmt.Sprintf("- %s, callers: %d. Failed: %d. The first: %v\n",
						kind.title, n, r.failed, r.err)
				}
			}
		}
	}
	fmt.Println(&table)
	if failures != "" {
		fmt.Println(failures)
	}
}

// The rows are those of the tunnel router example, of about 150 bytes.
var padding = strings.Repeat("s", 110)

func rule(i int64) (tunnelsv1fold.RuleKey, *tunnelsv1.Rule) {
	row := &tunnelsv1.Rule{Host: fmt.Sprintf("h%09d.example.com", i), Path: "/api", Service: padding}
	return tunnelsv1fold.RuleKey{Host: row.Host, Path: row.Path}, row
}

func tunnel(i int64) (tunnelsv1fold.TunnelKey, *tunnelsv1.Tunnel) {
	row := &tunnelsv1.Tunnel{Service: "web", Node: fmt.Sprintf("n%09d", i), Address: padding}
	return tunnelsv1fold.TunnelKey{Service: row.Service, Node: row.Node}, row
}

// openNode returns the kinds of write in a mode, and a function that makes new rows of the same table.
func openNode(mode, url string) (kinds map[string]kind, newRow func() (fmt.Stringer, proto.Message), end func()) {
	if mode == "session" {
		db, end := open(url, tunnelsv1fold.Tunnels)
		held := make(chan struct{})
		noteHeld := sync.OnceFunc(func() { close(held) })
		session := rig.Must(db.StartSession(10*time.Second, func(context.Context, *fold.Session) error {
			noteHeld()
			return nil
		}))
		<-held
		newRow = func() (fmt.Stringer, proto.Message) { return tunnel(serial.Add(1)) }
		return kindsOf(db.With(session).Tunnel, db.NewBatch, tunnel), newRow, end
	}
	db, end := open(url, tunnelsv1fold.Policy)
	tables := db.Tables
	if mode == "fence" {
		rig.Must(db.Fence(context.Background(), "bench"))
		tables = db.With(fold.WithFencingToken("bench"))
	}
	newRow = func() (fmt.Stringer, proto.Message) { return rule(serial.Add(1)) }
	return kindsOf(tables.Rule, db.NewBatch, rule), newRow, end
}

func open[T any](url string, schema fold.Schema[T]) (db *fold.DB[T], end func()) {
	nc := connect(url)
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	db = rig.Must(fold.Open(context.Background(), nc, rig.TempDir(), schema, fold.Logger(log),
		func(c *fold.Config) { c.BucketName = bucket }))
	return db, func() {
		if err := db.Close(); err != nil { // a session may have more rows than it can delete in time
			rig.Logf("close the node: %v", err)
		}
		nc.Close()
	}
}
