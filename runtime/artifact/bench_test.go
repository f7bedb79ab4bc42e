package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const benchKeys = 1_000_000

// benchGround returns a store of n keys of 200 bytes each, settled.
func benchGround(b *testing.B, backend string, n int) *ground {
	b.Helper()
	g := &ground{dir: b.TempDir()}
	s, err := openStore(backend, g.path("live"))
	testkit.Must(b, err)
	g.store = s
	b.Cleanup(func() { testkit.Must(b, s.Close()) })
	rev := uint64(0)
	for n > 0 {
		batch := store.Batch{Bulk: true}
		for range min(n, 10_000) {
			rev++
			// Values that don't compress, so that files are as large as their contents.
			v := fmt.Sprintf("%064x", rev*0x9E3779B97F4A7C15)
			batch.Updates = append(batch.Updates, kv.Update{Key: fmt.Sprintf("n.%d", rev), Value: []byte(strings.Repeat(v[48:], 12)), Version: kv.Revision(rev), Op: kv.OpPut})
		}
		n -= len(batch.Updates)
		testkit.Must(b, s.Apply(context.Background(), &batch, kv.CursorAt(rev)))
	}
	testkit.Must(b, s.Settle(context.Background()))
	return g
}

// BenchmarkExport compares an export with its parts, interleaved. held/checkpoint is the time that applies wait, over the store's
// own checkpoint. export/parts is the whole, over a checkpoint, hashing its files, and an open.
func BenchmarkExport(b *testing.B) {
	for _, backend := range []string{"pebble", "append-log"} {
		b.Run(backend, func(b *testing.B) {
			g := benchGround(b, backend, benchKeys)
			ctx := context.Background()
			var held, whole, checkpoint, parts time.Duration
			var m Manifest
			export := func() {
				began := time.Now()
				p, err := Begin(g.path("artifact"), ExportOptions{})
				testkit.Must(b, err)
				from := time.Now()
				testkit.Must(b, p.Checkpoint(ctx, g.store))
				held += time.Since(from)
				m, err = p.Finish(ctx)
				testkit.Must(b, errors.Join(err, p.Abort()))
				whole += time.Since(began)
				testkit.Must(b, os.RemoveAll(g.path("artifact")))
			}
			inParts := func() {
				began := time.Now()
				testkit.Must(b, g.store.Export(ctx, g.path("bare")))
				checkpoint += time.Since(began)
				hashBare(b, g.path("bare"))
				opened, err := g.store.Kind().Open(g.path("bare"))
				testkit.Must(b, err)
				testkit.Must(b, opened.Close())
				parts += time.Since(began)
				testkit.Must(b, os.RemoveAll(g.path("bare")))
			}
			rev := g.store.Cursor().Revision()
			write := func() {
				rev++
				testkit.Must(b, g.store.Apply(ctx, &store.Batch{Updates: []kv.Update{{Key: "n.0", Value: []byte("v"), Version: kv.Revision(rev), Op: kv.OpPut}}}, kv.CursorAt(rev)))
			}
			for i := 0; b.Loop(); i++ {
				first, second := export, inParts
				if i%2 == 1 {
					first, second = second, first
				}
				write()
				first()
				write()
				second()
			}
			b.SetBytes(m.Size())
			b.ReportMetric(held.Seconds()/checkpoint.Seconds(), "held/checkpoint")
			b.ReportMetric(whole.Seconds()/parts.Seconds(), "export/parts")
		})
	}
}

// hashBare reads and hashes all files of an export of a store.
func hashBare(b *testing.B, dir string) {
	b.Helper()
	for _, name := range names(b, dir) {
		f, err := os.Open(filepath.Join(dir, name))
		testkit.Must(b, err)
		i, err := f.Stat()
		testkit.Must(b, err)
		_, err = copyHashed(context.Background(), io.Discard, f, i.Size())
		testkit.Must(b, errors.Join(err, f.Close()))
	}
}

// BenchmarkImport is an import from a folder, and the packing and the import of a stream.
func BenchmarkImport(b *testing.B) {
	for _, backend := range []string{"pebble", "append-log"} {
		g := benchGround(b, backend, benchKeys)
		dir, m := g.export(b, "artifact")
		o := Options{Kinds: kinds()}
		b.Run(backend+"/folder", func(b *testing.B) {
			b.SetBytes(m.Size())
			for b.Loop() {
				_, err := Import(context.Background(), dir, g.path("dest"), o)
				testkit.Must(b, err)
				testkit.Must(b, os.RemoveAll(g.path("dest")))
			}
		})
		b.Run(backend+"/pack", func(b *testing.B) {
			b.SetBytes(m.PackedSize())
			for b.Loop() {
				testkit.Must(b, Pack(context.Background(), dir, m, io.Discard))
			}
		})
		b.Run(backend+"/packed", func(b *testing.B) {
			b.SetBytes(m.PackedSize())
			for b.Loop() {
				r, w := io.Pipe()
				go func() { w.CloseWithError(Pack(context.Background(), dir, m, w)) }()
				testkit.Must(b, ImportPacked(context.Background(), r, m, g.path("dest"), o))
				testkit.Must(b, os.RemoveAll(g.path("dest")))
			}
		})
	}
}
