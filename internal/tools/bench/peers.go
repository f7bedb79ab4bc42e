package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// side is a column of the comparison.
type side struct {
	name, program string
	flags         []string
	steps         []string
}

// figures has the values of each round, by row and column.
type figures map[string]map[string][]float64

func (t figures) add(prefix, column string, values map[string]float64) {
	for name, v := range values {
		row := prefix + " " + name
		if t[row] == nil {
			t[row] = map[string][]float64{}
		}
		t[row][column] = append(t[row][column], v)
	}
}

// print writes the medians, each with the first column's ratio to it.
func (t figures) print(columns []string) error {
	w := tabwriter.NewWriter(os.Stderr, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "median (%s/this)\t%s\t\n", columns[0], strings.Join(columns, "\t"))
	for _, row := range slices.Sorted(maps.Keys(t)) {
		fmt.Fprint(w, row, "\t")
		for i, column := range columns {
			if v := median(t[row][column]); v > 0 && i > 0 {
				fmt.Fprintf(w, "%.3g (%.2f)", v, median(t[row][columns[0]])/v)
			} else if v > 0 {
				fmt.Fprintf(w, "%.3g", v)
			}
			fmt.Fprint(w, "\t")
		}
		fmt.Fprintln(w)
	}
	if load, err := os.ReadFile("/proc/loadavg"); err == nil {
		fmt.Fprintln(w, "load averages:", strings.Fields(string(load))[:3])
	}
	return w.Flush()
}

// peers measures each side in turn, round by round.
func (b *bench) peers(ctx context.Context) error {
	steps := []string{"hydrate", "restart", "get", "live"}
	own := slices.Concat(steps[:2], []string{"settle", "restart-settled"}, steps[2:]) // slipstream settles in its step "get"
	sides := []side{{"fold", os.Args[0], nil, slices.Concat(own, []string{"import"})}, {"watchall", os.Args[0], []string{"-role", "watchall"}, steps[:1]}}
	if b.o.other != "" {
		sides = append(sides, side{"other", b.o.other, nil, own})
	}
	slip := filepath.Join(b.o.peers, "release", "slipbench")
	if _, err := os.Stat(slip); err == nil {
		sides = append(sides, side{"rocksdb", slip, nil, steps}, side{"rocksdb-window-0", slip, []string{"-window", "0"}, steps[3:]},
			side{"fjall", slip, []string{"-store", "fjall"}, steps[:3]})
	}
	t, columns := figures{}, []string{}
	for _, s := range sides {
		columns = append(columns, s.name)
	}
	for round := range b.o.rounds {
		for _, s := range sides {
			fmt.Fprintf(os.Stderr, "%s, round %d of %d\n", s.name, round+1, b.o.rounds)
			dir, err := os.MkdirTemp(b.o.dir, s.name)
			if err != nil {
				return err
			}
			for _, step := range s.steps {
				values, err := b.peerStep(ctx, s, step, filepath.Join(dir, "store"))
				if err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
				t.add(step, s.name, values)
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	wants := map[string]float64{"uniform-mean-us": 0.8, "uniform-p99-us": 0.8, "zipf-mean-us": 0.25, "zipf-p99-us": 0.25, "peak-mb": 1}
	for _, name := range slices.Sorted(maps.Keys(wants)) {
		if row := t["get "+name]; row["rocksdb"] != nil {
			b.ratio("get/rocksdb-"+name, median(row["fold"])/median(row["rocksdb"]), wants[name], true)
		}
	}
	b.ratio("two-threads/one", median(t["get two-threads/one"]["fold"]), 1.7, false)
	b.ratio("import/hydrate", median(t["import s"]["fold"])/median(t["hydrate s"]["fold"]), 0.2, true)
	return t.print(columns)
}

func (b *bench) peerStep(ctx context.Context, s side, step, dir string) (map[string]float64, error) {
	role := "fold"
	switch step {
	case "live":
		return b.peerLive(ctx, s, dir+"-live")
	case "get", "import", "settle":
		role = step
	case "restart", "restart-settled":
		if _, err := b.child(ctx, "update", dir); err != nil {
			return nil, err
		}
	}
	r, err := b.childOf(ctx, s.program, role, dir, s.flags...)
	if r.Figures == nil {
		r.Figures = map[string]float64{"s": r.Seconds}
	}
	r.Figures["peak-mb"] = r.PeakMB
	return r.Figures, err
}

// peerLive publishes 1,000 updates a second to a new bucket for as long as a side follows it.
func (b *bench) peerLive(ctx context.Context, s side, dir string) (map[string]float64, error) {
	nc, err := nats.Connect(b.url, nats.Timeout(time.Minute))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	if _, err := natskv.Open(ctx, js, "live", natskv.BucketConfig{}); err != nil {
		return nil, err
	}
	var r result
	ended := make(chan error, 1)
	go func() {
		var err error
		r, err = b.childOf(ctx, s.program, "follow", dir, s.flags...)
		ended <- err
	}()
	var sent []int64 // by revision, from 1
	for tick := time.Tick(time.Millisecond); len(ended) == 0; <-tick {
		k, v, err := routeOf(len(sent)%1000, 'x')
		sent = append(sent, time.Now().UnixNano())
		if err = errors.Join(err, nc.Publish("$KV.live."+k, v)); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(<-ended, js.DeleteKeyValue(ctx, "live")); err != nil {
		return nil, err
	}
	var took []float64
	for i, a := range r.Applied[1:] {
		for _, at := range sent[r.Applied[i][0]:a[0]] {
			took = append(took, float64(a[1]-at)/1e6)
		}
	}
	return map[string]float64{"p50-ms": quantile(took, 0.5), "p99-ms": quantile(took, 0.99), "cpu-us": r.CPU / float64(r.Messages) * 1e6}, nil
}

// followRole applies o.seconds of live updates, after a tenth of that as a warm-up.
func followRole(ctx context.Context, o options, js jetstream.JetStream) (result, error) {
	n := int64(o.seconds) * 1000
	var m meter
	var applied [][2]int64
	done := make(chan result, 1)
	f, _, err := hydratedRoutes(ctx, o, js, "live", o.dir, func(a runtime.Applied) {
		at := int64(a.Cursor.Revision())
		if at < n/10 {
			return
		}
		if applied = append(applied, [2]int64{at, time.Now().UnixNano()}); len(applied) == 1 {
			m = startMeter()
		}
		if at >= applied[0][0]+n && len(done) == 0 {
			done <- m.done(int(n))
		}
	})
	if err != nil {
		return result{}, err
	}
	select {
	case r := <-done:
		err := f.Close()
		r.Applied = applied
		return r, err
	case <-f.Done():
		return result{}, f.Err()
	}
}

// settleRole does what a fold does in the background after a load.
func settleRole(ctx context.Context, o options) (result, error) {
	m := startMeter()
	err := inStore(filepath.Join(o.dir, "fold"), func(s store.Store) error { return s.Settle(ctx) })
	return m.done(o.keys), err
}

// importRole exports a fold, and measures a new node from the import of that artifact until it has caught up.
func importRole(ctx context.Context, o options, js jetstream.JetStream) (result, error) {
	f, _, err := hydratedRoutes(ctx, o, js, bucketName, o.dir, nil)
	if err != nil {
		return result{}, err
	}
	from, to := o.dir+"-artifact", o.dir+"-new"
	_, err = f.Export(ctx, from)
	if err := errors.Join(err, f.Close(), os.Mkdir(to, 0o700)); err != nil {
		return result{}, err
	}
	m := startMeter()
	if _, err := artifact.Import(ctx, from, filepath.Join(to, "fold"), artifact.Options{Kinds: []store.Kind{pebblestore.Kind()}}); err != nil {
		return result{}, err
	}
	if f, _, err = hydratedRoutes(ctx, o, js, bucketName, to, nil); err != nil {
		return result{}, err
	}
	return m.done(o.keys), f.Close()
}
