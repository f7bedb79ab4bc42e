package pebblestore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/ondisk"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// squeezed is a value that compression hides from a plain search.
var squeezed = strings.Repeat("secret", 40)

// purging is a store in which a test purges keys.
type purging struct {
	*Store
	t testing.TB
}

func openPurging(t testing.TB, dir string, o Options) purging {
	t.Helper()
	o.CacheBytes, o.BallastBytes, o.Durability = 8<<20, -1, Sync
	s, err := Open(dir, o)
	p := purging{s, t}
	testkit.Must(p.t, err)
	t.Cleanup(func() { testkit.Must(p.t, s.Close()) })
	return p
}

func (p purging) commit(b store.Batch) {
	p.t.Helper()
	testkit.Must(p.t, p.Apply(p.t.Context(), &b, kv.Cursor{}))
}

func (p purging) change(op kv.Op, key, value string, ops ...store.Op) {
	p.t.Helper()
	p.commit(store.Batch{Updates: []kv.Update{{Key: key, Op: op, Value: []byte(value)}}, Ops: ops})
}

func (p purging) pass() error {
	_, err := p.erase(p.t.Context(), erase.Routine)
	return err
}

func (p purging) compactAll() {
	testkit.Must(p.t, p.db.Compact(p.t.Context(), []byte{0}, []byte{0xFF}, false))
}

func (p purging) wantOnDisk(text string, want bool) {
	p.t.Helper()
	if files := ondisk.Holding(p.t, p.dir, text); (files != nil) != want {
		p.t.Fatalf("%.20q is in the files %v, want it in any: %v", text, files, want)
	}
}

func TestEraseOfRandomHistories(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { eraseRandomHistory(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func eraseRandomHistory(t *testing.T, r *rand.Rand) {
	p := openPurging(t, t.TempDir(), Options{MemTableBytes: 64 << 10})
	rows, purges := map[string]string{}, map[string]int{}
	// mark is in each value of a key up to its next purge.
	mark := func(key string) string { return fmt.Sprintf("<%s/%d>", key, purges[key]) }
	for range 4 {
		testkit.Must(p.t, p.Settle(t.Context()))
		var purged []string
		var snapshots []store.Snapshot
		for range 60 {
			key := fmt.Sprint("k.", r.IntN(12))
			switch r.IntN(14) {
			case 0, 1:
				p.change(kv.OpPurge, key, "")
				purged, rows[key] = append(purged, mark(key)), ""
				purges[key]++
			case 2:
				p.change(kv.OpDelete, key, "")
				rows[key] = ""
			case 3:
				testkit.Must(p.t, p.db.Flush())
			case 4:
				p.compactAll()
			case 5:
				snap, err := p.Snapshot()
				testkit.Must(p.t, err)
				snapshots = append(snapshots, snap)
			default:
				rows[key] = strings.Repeat(mark(key), 1+r.IntN(500))
				p.change(kv.OpPut, key, rows[key])
			}
		}
		for _, snap := range snapshots {
			testkit.Must(p.t, snap.Close())
		}
		if r.IntN(3) == 0 {
			testkit.Must(p.t, p.Close())
			p = openPurging(t, p.dir, Options{MemTableBytes: 64 << 10})
		}
		testkit.Must(p.t, p.pass())
		for _, text := range purged {
			p.wantOnDisk(text, false)
		}
		for key, want := range rows {
			p.wantRow(key, want)
		}
	}
}

// wantRow checks a row in Pebble and in the row file. An empty value means none.
func (p purging) wantRow(key, want string) {
	p.t.Helper()
	var inPebble, inFile store.Value
	defer inPebble.Release()
	stored := store.AppendKey(nil, store.SpaceData, key)
	found, err := p.get(p.db, stored, &inPebble)
	_, answers := p.rows.Get(stored, p.applied.n, &inFile)
	if err != nil || !answers || found != (want != "") || !strings.HasSuffix(string(inPebble.Bytes), want) || !slices.Equal(inPebble.Bytes, inFile.Bytes) {
		p.t.Fatalf("%s is %.40q (%v), and %.40q (%v) in the row file; want %.40q", key, inPebble.Bytes, err, inFile.Bytes, answers, want)
	}
}

func TestEraseWaitsForReaders(t *testing.T) {
	type closer interface{ Close() error }
	for name, open := range map[string]func(purging) (closer, error){
		"snapshot": func(p purging) (closer, error) { return p.Snapshot() },
		"iterator": func(p purging) (closer, error) { return p.Iter(store.IterOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := openPurging(t, t.TempDir(), Options{})
			p.change(kv.OpPut, "a", squeezed)
			p.compactAll()
			reader, err := open(p)
			testkit.Must(p.t, err)
			p.change(kv.OpPurge, "a", "")
			var b store.Batch // so many that Pebble does not rewrite the sstable by itself
			for i := range 100 {
				b.Updates = append(b.Updates, kv.Update{Key: fmt.Sprint("b", i), Op: kv.OpPut})
			}
			p.commit(b)
			p.compactAll()
			if err := p.pass(); !errors.Is(err, store.ErrBusy) {
				t.Errorf("the pass returns %v, want ErrBusy", err)
			}
			p.wantOnDisk(squeezed, true)
			testkit.Must(p.t, reader.Close())
			testkit.Must(p.t, p.pass())
			p.wantOnDisk(squeezed, false)
		})
	}
}

func TestEraseOfIndexEntriesAndRejections(t *testing.T) {
	p := openPurging(t, t.TempDir(), Options{})
	for range 3 {
		ops := []store.Op{{Key: []byte("it\x00" + squeezed)}, {Key: []byte("aa"), Value: []byte(squeezed)}}
		p.change(kv.OpPut, "a", "", ops...)
		p.compactAll()
		if files := ondisk.Holding(t, p.dir, squeezed); !strings.Contains(fmt.Sprint(files), "MANIFEST") {
			t.Fatalf("the entry is only in %v", files)
		}
		p.change(kv.OpPut, "a", "", store.Op{Key: []byte("ra"), Value: []byte(squeezed)})
		ops[0].Delete, ops[1].Delete = true, true
		p.erasing.queue.Stage(erase.Routine, erase.Prefix([]byte("it\x00")))
		p.change(kv.OpPurge, "a", "", append(ops, store.Op{Key: []byte("ra"), Delete: true})...)
		testkit.Must(p.t, p.pass())
		p.wantOnDisk(squeezed, false)
	}
	testkit.Must(p.t, p.Close())
	if openPurging(t, p.dir, Options{}).erasing.queue.Due(erase.Routine) {
		t.Error("the finished work is due again after a restart")
	}
}

// The rows fill several chunks of the row file's search, and the purged keys are more than the queue has spans.
func TestEraseDuringCommitsReadsAndExports(t *testing.T) {
	t.Parallel()
	p := openPurging(t, t.TempDir(), Options{MemTableBytes: 256 << 10})
	var puts, purges store.Batch
	for i := range 4000 {
		u := kv.Update{Key: fmt.Sprint("k.", i), Op: kv.OpPut, Value: []byte(strings.Repeat("kept", 200))}
		if i%5 == 0 {
			u.Value = []byte(strings.Repeat(squeezed, 5))
			purges.Updates = append(purges.Updates, kv.Update{Key: u.Key, Op: kv.OpPurge})
		}
		puts.Updates = append(puts.Updates, u)
	}
	p.commit(puts)
	testkit.Must(p.t, p.Settle(t.Context()))
	p.erasing.queue.Stage(erase.Urgent, erase.Row("k.0"))
	p.erasing.queue.Stage(erase.Urgent, erase.Prefix([]byte("ik")))
	p.commit(purges)
	var wg sync.WaitGroup
	defer wg.Wait()
	var ended atomic.Int32
	for _, c := range []erase.Class{erase.Urgent, erase.Routine} {
		wg.Go(func() {
			defer ended.Add(1)
			if _, err := p.erase(t.Context(), c); err != nil {
				t.Error(err)
			}
		})
	}
	for i := 0; i < 200 && ended.Load() < 2; i++ {
		snap, err := p.Snapshot()
		testkit.Must(p.t, err)
		p.change(kv.OpPut, "k.1", "kept")
		testkit.Must(p.t, snap.Close())
		if i%10 == 0 {
			dir := filepath.Join(t.TempDir(), "copy")
			testkit.Must(p.t, p.Export(t.Context(), dir))
			testkit.Must(p.t, openPurging(t, dir, Options{ReadOnly: true}).Close())
		}
	}
	wg.Wait()
	p.wantOnDisk(squeezed, false)
	testkit.Must(p.t, p.Settle(t.Context()))
	p.wantRow("k.1", "kept")
	p.wantRow("k.3999", "kept")
}

// A checkpoint has what a crash would leave.
func TestEraseAfterACrash(t *testing.T) {
	for _, bulk := range []bool{false, true} {
		p := openPurging(t, t.TempDir(), Options{BulkMinUpdates: 1})
		p.change(kv.OpPut, "a", squeezed)
		p.commit(store.Batch{Updates: []kv.Update{{Key: "a", Op: kv.OpPurge}}, Bulk: bulk})
		dir := filepath.Join(t.TempDir(), "copy")
		testkit.Must(p.t, p.Export(t.Context(), dir))
		if bulk && !errors.Is(p.pass(), erase.ErrLater) {
			t.Error("a pass does not give way to a load")
		}
		for _, p := range []purging{openPurging(t, dir, Options{}), p} { // the load of p has stalled
			testkit.Must(p.t, p.pass())
			p.wantOnDisk(squeezed, false)
		}
	}
}

// crampedFS reports no free space while full is set.
type crampedFS struct {
	vfs.FS
	full *atomic.Bool
}

func (f crampedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if f.full.Load() {
		return vfs.DiskUsage{}, nil
	}
	return vfs.DiskUsage{AvailBytes: 1 << 40}, nil
}

func TestEraseOnAFullDisk(t *testing.T) {
	var full atomic.Bool
	p := openPurging(t, t.TempDir(), Options{FS: crampedFS{vfs.Default, &full}})
	p.change(kv.OpPut, "a", squeezed)
	p.change(kv.OpPurge, "a", "")
	full.Store(true)
	if err := p.pass(); !errors.Is(err, store.ErrDiskFull) {
		t.Errorf("the pass returns %v, want ErrDiskFull", err)
	}
	full.Store(false)
	testkit.Must(p.t, p.pass())
	p.wantOnDisk(squeezed, false)
}

// BenchmarkErase times the pass for one purged key among two million rows of 200 random bytes.
func BenchmarkErase(b *testing.B) {
	const rows, batch, size = 2_000_000, 100_000, 200
	p, random := openPurging(b, b.TempDir(), Options{}), rand.NewChaCha8([32]byte{})
	key := func(i int) string { return fmt.Sprintf("row.%08d", i*7919%rows) }
	for from := 0; from < rows; from += batch {
		values, updates := make([]byte, batch*size), make([]kv.Update, batch)
		_, _ = random.Read(values)
		for i := range updates {
			updates[i] = kv.Update{Key: key(from + i), Op: kv.OpPut, Value: values[i*size:][:size]}
		}
		p.commit(store.Batch{Updates: updates, Bulk: true})
	}
	testkit.Must(p.t, p.Settle(b.Context()))
	for i := 1; b.Loop(); i++ {
		p.change(kv.OpPurge, key(i*77), "")
		testkit.Must(p.t, p.pass())
	}
}
