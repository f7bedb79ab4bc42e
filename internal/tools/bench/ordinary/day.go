package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/tools/bench/ordinary/script"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/internal/tools/bench/synthetic"
)

// day takes one side through an ordinary day, on a server of its own.
type day struct {
	side
	rows  synthetic.Set
	table *rig.Table

	url, store string
	server     rig.Server
	bucket     *synthetic.Bucket
	process    *rig.Process
	follows    bool // a node of ours decodes each row with fold.Follow, even if it fills no map
	changes    int
	complaints int
}

// fillServer returns the folder of a stopped server that has the rows. Each day begins with a copy of it.
func fillServer(rows synthetic.Set) string {
	dir := rig.TempDir()
	server := rig.StartNATS(dir)
	defer server.Stop()
	bucket := synthetic.OpenBucket(server.URL, script.Bucket)
	defer bucket.Close()
	routes := rows.Routes()
	if *flood {
		routes = numberedRoutes(rows)
	}
	for route := range routes {
		bucket.PutRoute(route)
	}
	bucket.PutRoute(&routesv1.Route{Tenant: script.Tenant, Domain: script.LastDomain})
	bucket.Flush()
	return dir
}

func (d *day) measure(filled string) {
	dir := rig.TempDir()
	defer os.RemoveAll(dir)
	rig.Check(os.CopyFS(dir, os.DirFS(filled)))
	syscall.Sync() // or the load would share the disk with that copy
	server := rig.StartNATS(dir)
	defer server.Kill()
	d.server, d.url, d.store = server, server.URL, filepath.Join(dir, "store")
	d.bucket = synthetic.OpenBucket(d.url, script.Bucket)
	defer d.bucket.Close()

	steps := []func(){
		d.firstStart, d.idle, d.singleUpdates, d.ownWrites, d.stopAndStart, d.killAndStart,
	}
	if *short {
		steps = []func(){d.firstStart, d.singleUpdates, d.stopAndStart}
	}
	if *flood {
		steps = []func(){d.firstStart, d.reads, d.floodOfUpdates}
	}
	if *starts { // two restarts, since Pebble may compact during every second one
		steps = []func(){d.firstStart, d.cleanRestart, d.cleanRestart}
	}
	if *hour {
		steps = []func(){d.firstStart, d.wholeRestart, d.busyHour}
	}
	for _, step := range steps {
		step()
	}
	d.process.Kill()
	d.readLog()
	if !*short {
		d.note("Warnings and errors logged", float64(d.complaints))
	}
}

func (d *day) note(line string, value float64) { d.table.Add(line, d.column, value) }

// readLog shows and counts the warnings and errors of a process that has ended.
func (d *day) readLog() {
	for line := range strings.Lines(d.process.Log()) {
		if strings.Contains(line, " WARN ") || strings.Contains(line, " ERROR ") {
			rig.Logf("%s: %s", d.name, strings.TrimSpace(line))
			d.complaints++
		}
	}
}

// changedRoute returns a route of the next tenant with a new weight. Its indexed fields stay the same.
func (d *day) changedRoute() *routesv1.Route {
	d.changes++
	route := d.rows.Route(d.changes%d.rows.Tenants(), 0)
	route.Weight = uint32(d.changes)
	return route
}

func (d *day) start() (began time.Time) {
	args := []string{d.url, d.store, d.name, strconv.FormatBool(d.follows)}
	if *hour {
		args = append(args, shortAuditEvery.String())
	}
	began = time.Now()
	d.process = rig.Start(d.program, args...)
	return began
}

func (d *day) firstStart() {
	d.follows = true
	began := d.start()
	peak := d.process.WatchMemory()
	d.process.Line()
	d.note("First start, to the first read, s", time.Since(began).Seconds())
	d.note("CPU of that load, s", d.process.CPU().Seconds())
	took, cpu := d.process.AwaitQuiet()
	d.note("Work after the load, until quiet, s", took.Seconds())
	d.note("CPU of that work, s", cpu.Seconds())
	d.note("Peak anonymous memory until then, MB", peak())
	d.note("The same with mapped files, MB", d.process.PeakResidentMB())
}

func (d *day) stats() (goroutines, messages float64) {
	rig.Must(fmt.Sscan(d.process.Ask(script.Stats), &goroutines, &messages))
	return goroutines, messages
}

func (d *day) idle() {
	_, messagesBefore := d.stats()
	cpuBefore := d.process.CPU()
	time.Sleep(10 * time.Second)
	d.note("Idle: anonymous memory, MB", d.process.AnonymousMB())
	d.note("Idle: CPU in 10 s, ms", rig.Millis(d.process.CPU()-cpuBefore))
	goroutines, messages := d.stats()
	d.note("Idle: NATS messages in 10 s", messages-messagesBefore)
	d.note("Idle: goroutines", goroutines)
}

// singleUpdates sends 1,000 updates a second, and times each until the program has applied it.
func (d *day) singleUpdates() {
	const updates = 5000
	// nats-server reads and indexes a whole block of its files when it first replaces a message there.
	// These updates reach every block, so that the timed ones don't queue behind that work.
	for range updates {
		d.bucket.PutRoute(d.changedRoute())
	}
	head := d.bucket.Flush()
	d.process.Ask(script.Await, head)
	d.process.AwaitQuiet()
	d.process.Ask(script.Record)

	var sent [updates]time.Time
	cpuBefore, began := d.process.CPU(), time.Now()
	for i := range sent {
		route := d.changedRoute()
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Millisecond)))
		sent[i] = time.Now()
		d.bucket.PutRoute(route)
	}
	if last := d.bucket.Flush(); last != head+updates {
		rig.Fatalf("%d updates took the bucket from revision %d to %d", updates, head, last)
	}
	d.process.Ask(script.Await, head+updates)
	cpu := d.process.CPU() - cpuBefore
	_, later := d.process.AwaitQuiet()
	d.note("Anonymous memory after 10,000 updates, MB", d.process.AnonymousMB())
	d.note("At 1,000 updates a second: CPU for each, µs", rig.Micros(cpu+later)/updates)

	var commits []script.Commit
	rig.Check(json.Unmarshal([]byte(d.process.Ask(script.Commits)), &commits))
	var took []float64
	for i, at := range sent {
		for commits[0].Revision <= head+uint64(i) {
			commits = commits[1:]
		}
		took = append(took, rig.Millis(time.Unix(0, commits[0].UnixNano).Sub(at)))
	}
	d.note("From publish to applied, median, ms", rig.Median(took))
	d.note("From publish to applied, p99, ms", rig.Quantile(took, 0.99))
}

func (d *day) ownWrites() {
	began := time.Now()
	d.process.Ask(script.Write)
	d.note("1,000 writes, each read back, ms", rig.Millis(time.Since(began)))
}

// missed is how many rows change while the program is down.
func (d *day) missed() int { return min(10_000, d.rows.Tenants()) }

// restart changes rows and starts the program again. It returns milliseconds since that start.
func (d *day) restart() (firstRead, caughtUp float64) {
	d.readLog()
	for range d.missed() {
		d.bucket.PutRoute(d.changedRoute())
	}
	head := d.bucket.Flush()
	began := d.start()
	d.process.Line()
	firstRead = rig.Millis(time.Since(began))
	d.process.Ask(script.Await, head)
	return firstRead, rig.Millis(time.Since(began))
}

const (
	afterKill   = "Start after `kill -9`, to the first read, ms"
	inCrashLoop = "Worst of four starts in a crash loop, to the first read, ms"
)

// cleanRestart measures the time, the CPU and the memory of a start after a stop.
func (d *day) cleanRestart() {
	d.process.Stop()
	d.follows = false

	_, caughtUp := d.restart()
	d.note("Restart with "+rig.Whole(d.missed())+" missed updates, ms", caughtUp)
	d.note("CPU of that restart, ms", rig.Millis(d.process.CPU()))
	d.note("Anonymous memory after it, MB", d.process.AnonymousMB())
}

func (d *day) stopAndStart() {
	d.process.Stop()
	d.follows = false
	firstRead, caughtUp := d.restart()
	d.note("Start after a stop, to the first read, ms", firstRead)
	d.note("The same, until "+rig.Whole(d.missed())+" missed updates are applied, ms", caughtUp)
	if d.stateless && !*short {
		for _, line := range []string{afterKill, inCrashLoop} {
			d.note(line, firstRead)
		}
	}
}

// killAndStart kills four times, since a node may start in another way after three early ends in a row.
func (d *day) killAndStart() {
	if d.stateless {
		return
	}
	var firstReads [4]float64
	for i := range firstReads {
		d.process.Kill()
		firstReads[i], _ = d.restart()
	}
	d.note(afterKill, firstReads[0])
	d.note(inCrashLoop, slices.Max(firstReads[:]))
}
