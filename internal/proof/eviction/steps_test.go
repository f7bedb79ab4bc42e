package eviction

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

// operations are those that must meet evicted rows.
var operations = []string{
	"Get", "Put", "Create", "Mutate", "Update", "stale Update", "Delete", "Delete At", "stale Delete At",
	"PutIn", "CreateIn", "UpdateIn", "stale UpdateIn", "DeleteIn", "stale DeleteIn",
	"Plan", "prune", "restart", "new node",
}

var errSkip = errors.New("nothing to write")

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func (w *world[K, V]) oneIn(n int) bool { return w.rand.IntN(n) == 0 }

// step plays one operation. Its choices depend only on the seed and on earlier results.
func (w *world[K, V]) step() {
	if w.oneIn(4) {
		w.evict(2 + w.rand.IntN(4))
	}

	play := pick(w.rand, []func(*node[K, V], K){
		w.get, w.put, w.put, w.create, w.create, w.mutate, w.mutate, w.mutate, w.update, w.update, w.delete, w.delete,
		w.batch, w.batch, w.batch, w.plan, w.plan, w.restart,
	})
	play(pick(w.rand, w.running()), pick(w.rand, w.keys))
	w.recordRows()
}

// revision picks the row's last revision or an earlier one, and counts the operation. The row may be deleted.
func (w *world[K, V]) revision(operation string, n *node[K, V], k K) fold.Rev[K] {
	known := w.revisions[k.String()]
	i := len(known) - 1
	if i > 0 && w.oneIn(3) {
		i = w.rand.IntN(i)
		operation = "stale " + operation
	}

	w.meet(operation, n, k)
	w.record("%s of %v expects #%d", operation, k, i)
	return fold.NewRev(k, known[i])
}

// recordWrite records a write's result, the value in the bucket, and what the writer reads right after it.
func (w *world[K, V]) recordWrite(operation string, n *node[K, V], k K, rev fold.Rev[K], err error) {
	w.record("%s %v: %s", operation, k, w.outcome(err))
	if err == nil {
		stored := testkit.Value(w.bucket.Get(w.ctx, k.String()))
		w.record("#%d is stored as %q", w.index(k.String(), rev.Seq()), stored.Value)
		w.get(n, k)
	}
}

func (w *world[K, V]) get(n *node[K, V], k K) {
	w.meet("Get", n, k)
	row, found, err := n.Get(w.ctx, k)
	w.record("Get %v: {%v}, %t, %v", k, row, found, err)
}

func (w *world[K, V]) put(n *node[K, V], k K) {
	if w.foreign != nil && w.oneIn(2) {
		testkit.Value(w.bucket.Put(w.ctx, k.String(), w.foreign(w.rand), kv.PutOptions{}))
		w.record("another program writes %v", k)
		return
	}

	w.meet("Put", n, k)
	rev, err := n.Put(w.ctx, w.row(w.rand, k))
	w.recordWrite("Put", n, k, rev, err)
}

func (w *world[K, V]) create(n *node[K, V], k K) {
	w.meet("Create", n, k)
	rev, err := n.Create(w.ctx, w.row(w.rand, k))
	w.recordWrite("Create", n, k, rev, err)
}

func (w *world[K, V]) update(n *node[K, V], k K) {
	rev, err := n.Update(w.ctx, w.row(w.rand, k), w.revision("Update", n, k))
	w.recordWrite("Update", n, k, rev, err)
}

func (w *world[K, V]) delete(n *node[K, V], k K) {
	var opts []fold.DeleteOption
	if w.oneIn(4) {
		w.meet("Delete", n, k)
	} else {
		opts = append(opts, fold.At(w.revision("Delete At", n, k)))
	}

	w.record("Delete %v: %s", k, w.outcome(n.Delete(w.ctx, k, opts...)))
	w.get(n, k)
}

// interfere sometimes changes or evicts a row that an operation has read, and not yet written.
func (w *world[K, V]) interfere(k K) {
	n := pick(w.rand, w.running())
	switch w.rand.IntN(8) {
	case 0:
		w.put(n, k)
	case 1:
		w.delete(n, k)
	case 2:
		w.record("time passes")
		w.evict(5)
	}
}

func (w *world[K, V]) mutate(n *node[K, V], k K) {
	w.meet("Mutate", n, k)
	skip := w.oneIn(6)
	interfere := sync.OnceFunc(func() { w.interfere(k) })

	var saw string // by the last call, since an eviction may cost an attempt
	rev, err := n.Mutate(w.ctx, k, func(row V, exists bool) (V, error) {
		saw = fmt.Sprintf("{%v}, %t", row, exists)
		if skip {
			return row, errSkip
		}
		interfere()
		w.change(row)
		return row, nil
	})

	w.record("Mutate sees %s", saw)
	w.recordWrite("Mutate", n, k, rev, err)
}

func (w *world[K, V]) batch(n *node[K, V], _ K) {
	batch := n.db.NewBatch()
	for _, i := range w.rand.Perm(len(w.keys))[:1+w.rand.IntN(3)] {
		k := w.keys[i]
		switch w.rand.IntN(7) {
		case 0:
			w.meet("PutIn", n, k)
			w.record("PutIn of %v", k)
			n.PutIn(batch, w.row(w.rand, k))
		case 1:
			w.meet("CreateIn", n, k)
			w.record("CreateIn of %v", k)
			n.CreateIn(batch, w.row(w.rand, k))
		case 2, 3:
			n.DeleteIn(batch, k, fold.At(w.revision("DeleteIn", n, k)))
		default:
			n.UpdateIn(batch, w.row(w.rand, k), w.revision("UpdateIn", n, k))
		}
	}
	w.record("Commit: %s", w.outcome(batch.Commit(w.ctx)))
}

// wanted returns the rows of a plan under a prefix. It leaves some out, changes some, and keeps the others.
func (w *world[K, V]) wanted(n *node[K, V], prefix string) (rows []V) {
	for _, k := range w.keys {
		if !strings.HasPrefix(k.String(), prefix) {
			continue
		}
		if w.oneIn(6) {
			w.meet("prune", n, k)
			continue
		}

		w.meet("Plan", n, k)
		row := w.row(w.rand, k) // an equal row would count as renewed only if it expires or is evicted
		clearStatus(row)
		rows = append(rows, row)
	}
	return rows
}

func clearStatus(row proto.Message) {
	m := row.ProtoReflect()
	if field := m.Descriptor().Fields().ByName("healthy"); field != nil {
		m.Clear(field)
	}
}

func (w *world[K, V]) plan(n *node[K, V], k K) {
	prefix := pick(w.rand, w.prefixes)
	plan, err := n.Plan(w.ctx, w.wanted(n, prefix.String()), prefix)
	w.record("Plan %v: %s", prefix, w.outcome(err))
	if err != nil {
		return
	}

	w.record("add %d, change %d, delete %d, keep %d, renew %d, extra %d",
		plan.Added, plan.Changed, plan.Deleted, plan.Unchanged, plan.Renewed, plan.Extra)
	var changes []string
	for _, c := range plan.Changes() {
		changes = append(changes, fmt.Sprintf("%v from {%v} to {%v}", c.Key, c.Old, c.New))
	}
	slices.Sort(changes)
	w.record("changes: %s", strings.Join(changes, ", "))

	var opts []fold.ApplyOption
	if w.oneIn(2) {
		opts = append(opts, fold.Force())
	}
	w.interfere(k)
	_, err = plan.Apply(w.ctx, opts...)
	w.record("Apply: %s", w.outcome(err))
}

// restart starts the node that is stopped, or else stops n and perhaps starts it again. A node may lose its store.
func (w *world[K, V]) restart(n *node[K, V], k K) {
	if i := slices.IndexFunc(w.nodes[:], func(n *node[K, V]) bool { return n.db == nil }); i >= 0 {
		n = w.nodes[i]
	} else {
		w.stop(n)
		w.record("a node stops")
		if w.oneIn(3) {
			return
		}
	}

	operation := "restart"
	if w.oneIn(3) {
		operation = "new node"
		testkit.Must(w.t, os.RemoveAll(n.dir))
	}
	w.start(n)
	w.meet(operation, n, k)
	w.record("%s", operation)
}
