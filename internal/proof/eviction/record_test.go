package eviction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the writers and their record, which is the truth that nodes are compared with.

const (
	// writeTimeout is well below the max age, so the bucket still shows a write whose outcome is unknown.
	writeTimeout = 30 * time.Second
	// fillerBytes and fillerKeys make the fillers a third larger than a bucket with a size limit.
	fillerBytes = valueLimit - 200
	fillerKeys  = sizeLimit / fillerBytes * 4 / 3
)

// write is a stored write, or a node's row. Each value is written once. It is "" for a delete, and for no row.
type write struct {
	revision uint64
	value    string
}

func (w write) exists() bool { return w.value != "" }

func (w write) String() string {
	if !w.exists() {
		return "no row"
	}
	return fmt.Sprintf("%s@%d", w.value, w.revision)
}

// latest returns the last write of a key, or zero.
func (f *fleet) latest(k routeKey) write {
	if all := f.writes[k]; len(all) > 0 {
		return all[len(all)-1]
	}
	return write{}
}

func (f *fleet) record(k routeKey, w write) {
	f.writes[k] = append(f.writes[k], w)
	f.last = max(f.last, w.revision)
}

// tick gives the next write a time of its own.
func (f *fleet) tick() { f.sleep(time.Millisecond) }

func (f *fleet) newRow(k routeKey) *routesv1.Route {
	f.values++
	return &routesv1.Route{Tenant: k.Tenant, Domain: k.Domain, Origin: fmt.Sprint("v", f.values)}
}

// send stores a row without a fold.
func (f *fleet) send(k routeKey, row *routesv1.Route) write {
	version := testkit.Value(f.origin.Put(f.ctx, k.String(), testkit.Value(proto.Marshal(row)), kv.PutOptions{}))
	return write{version.Seq(), row.Origin}
}

// change puts or deletes a row without a fold.
func (f *fleet) change(k routeKey) {
	if f.latest(k).exists() && f.oneIn(3) {
		f.remove(k)
		return
	}
	f.put(k)
}

func (f *fleet) remove(k routeKey) {
	f.tick()
	version := testkit.Value(f.origin.Delete(f.ctx, k.String(), kv.DeleteOptions{}))
	f.record(k, write{revision: version.Seq()})
	f.note("delete %s @%d", k.Domain, version.Seq())
}

func (f *fleet) put(k routeKey) {
	f.tick()
	f.record(k, f.send(k, f.newRow(k)))
	f.note("put %s = %v", k.Domain, f.latest(k))
}

// burst puts one key several times at once, so that a watch is likely to skip some of the values.
func (f *fleet) burst(k routeKey) {
	f.tick()
	writes := make([]write, 3+f.rand.IntN(4))
	var wg sync.WaitGroup
	for i := range writes {
		row := f.newRow(k)
		wg.Go(func() { writes[i] = f.send(k, row) })
	}
	wg.Wait()

	slices.SortFunc(writes, func(a, b write) int { return cmp.Compare(a.revision, b.revision) })
	for _, w := range writes {
		f.record(k, w)
	}
	f.note("put %s = %v", k.Domain, writes)
}

// flood writes that many large rows, one each second.
func (f *fleet) flood(count int) {
	for range count {
		k := routeKey{Tenant: "filler", Domain: fmt.Sprint("f", f.fillers%fillerKeys)}
		f.fillers++

		row := f.newRow(k)
		row.NodeId = strings.Repeat("x", fillerBytes)
		f.record(k, f.send(k, row))
		f.sleep(time.Second)
	}
	f.note("put %d large rows, up to @%d", count, f.last)
}

// attempt is a conditional write through a node.
type attempt struct {
	operation string
	// basis is the row that the write expects. For Mutate, it has only the value that the function last got.
	basis write
	// value is "" for a delete.
	value string
	err   error
}

// holds reports whether the write's condition is true of a row.
func (a attempt) holds(row write) bool { return a.basis.value == row.value }

// try makes a conditional write, as a program does that has read the row from its node.
func (f *fleet) try(m *member, k routeKey) attempt {
	ctx, cancel := context.WithTimeout(f.ctx, writeTimeout)
	defer cancel()

	row := f.newRow(k)
	a := attempt{operation: pick(f.rand, []string{"Mutate", "Mutate", "Create", "Update", "Delete"}), value: row.Origin}
	read := f.rows(m)[k]
	if earlier := f.writes[k]; len(earlier) > 0 && f.oneIn(6) {
		read = pick(f.rand, earlier)
	}

	routes := m.db.Tables.Route
	switch {
	case a.operation == "Mutate":
		_, a.err = routes.Mutate(ctx, k, func(old *routesv1.Route, _ bool) (*routesv1.Route, error) {
			a.basis = write{value: old.GetOrigin()}
			return row, nil
		})
	case a.operation == "Create" || !read.exists():
		a.operation = "Create"
		_, a.err = routes.Create(ctx, row)
	case a.operation == "Update":
		a.basis = read
		_, a.err = routes.Update(ctx, row, fold.NewRev(k, read.revision))
	default:
		a.basis = read
		a.value = ""
		a.err = routes.Delete(ctx, k, fold.At(fold.NewRev(k, read.revision)))
	}
	return a
}

// lastMessage returns the bucket's put or delete of a key. It is zero if that was evicted.
func (f *fleet) lastMessage(k routeKey) write {
	entry, err := f.origin.Entry(f.ctx, k.String())
	if errors.Is(err, kv.ErrKeyNotFound) || entry.Op == kv.OpAgedOut {
		return write{}
	}
	testkit.Must(f.t, err)

	var row routesv1.Route
	testkit.Must(f.t, proto.Unmarshal(entry.Value, &row))
	return write{entry.Version.Seq(), row.Origin}
}

// writeThrough makes a conditional write, records it if it was stored, and judges its result.
func (f *fleet) writeThrough(m *member, k routeKey) {
	f.tick()
	truth := f.latest(k)
	evicted := f.lastMessage(k) == write{}
	mustWork := m.steady && f.reachable(m) && len(f.wrongRows(m)) == 0
	lacked := !f.rows(m)[k].exists()
	doubted := m.doubts()

	a := f.try(m, k)
	message := f.lastMessage(k)
	stored := message.revision > truth.revision
	if stored {
		f.record(k, message)
	}
	f.note("%s: %s of %s, which is %v, expects %q and writes %q: %v",
		m.name, a.operation, k.Domain, truth, a.basis.value, a.value, a.err)

	// Compare-and-swap of an evicted row needs a node that keeps it. One that has lost the row, and can't get it back,
	// treats it as absent. It must say that it may lack rows.
	knowsOfLoss := doubted || (m.doubts() && m.db.Status().State == runtime.StateLive)
	excused := evicted && lacked && !a.basis.exists() && knowsOfLoss
	// A node that goes on after a gap refuses no write. If a purge has hidden a loss there, it only reports that.
	reportsGap := m.reports() && strings.Contains(m.db.Status().Owed, "markers")
	excused = excused || (f.operated && !m.steady && evicted && reportsGap)
	conflict := errors.Is(a.err, fold.ErrConflict)

	switch {
	case a.err == nil && (!stored || message.value != a.value):
		f.fail("%s of %s on %s returns nil, but the bucket has %v, want %q",
			a.operation, k.Domain, m.name, message, a.value)
	case stored && (conflict || errors.Is(a.err, fold.ErrNotWritten)):
		f.fail("%s of %s on %s is stored as %v, but returns: %v", a.operation, k.Domain, m.name, message, a.err)
	case stored && !a.holds(truth) && !excused:
		f.fail("lost update: %s of %s on %s rests on %q and is stored, but the row was %v",
			a.operation, k.Domain, m.name, a.basis.value, truth)
	case mustWork && a.err != nil && (a.holds(truth) || !conflict || a.operation == "Mutate"):
		f.fail("false refusal: %s has missed nothing, but its %s of %s fails: %v", m.name, a.operation, k.Domain, a.err)
	}

	f.count(a, evicted && truth.exists(), stored && !a.holds(truth))
}

func (f *fleet) count(a attempt, kept, excused bool) {
	switch {
	case excused:
		f.met[metExcusedWrite]++
	case kept && a.err == nil:
		f.met[metKeptWrite]++
	case kept && errors.Is(a.err, fold.ErrNotWritten):
		f.met[metRefusedWrite]++
	}
}
