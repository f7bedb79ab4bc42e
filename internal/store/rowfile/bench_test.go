package rowfile

import (
	"log/slog"
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/store"
)

func BenchmarkGet(b *testing.B) {
	const rows = 1_000_000
	buf, value := []byte("d-------"), make([]byte, 200)
	key := func(i int) []byte { return strconv.AppendInt(buf[:1], int64(i), 10) }
	r := Open(Config{
		FS: vfs.Default, Dir: b.TempDir(), Map: true, BufferBytes: 16 << 20, Logger: slog.New(slog.DiscardHandler),
		Room:        func(uint64) error { return nil },
		StoredBytes: func() uint64 { return 0 },
		Scan: func(add func(key, value []byte) error) (err error) {
			for i := 0; i < rows && err == nil; i++ {
				err = add(key(i), value)
			}
			return err
		},
	}, 0, nil)
	defer r.Close(nil)
	if err := r.build(b.Context()); err != nil {
		b.Fatal(err)
	}
	for _, c := range []struct {
		name        string
		firstKey    int
		pausedUntil int64
	}{
		{name: "present"},
		{name: "absent", firstKey: rows},
		{name: "paused", pausedUntil: math.MaxInt64}, // as after the eviction of a page
	} {
		b.Run(c.name, func(b *testing.B) {
			if m := r.file.Load().mapped; m != nil {
				m.pausedUntil.Store(c.pausedUntil)
			}

			var v store.Value
			for b.Loop() {
				r.Get(key(c.firstKey+rand.IntN(rows)), math.MaxUint64, &v)
				v.Release()
			}
		})
	}
}
