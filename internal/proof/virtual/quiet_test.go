package virtual

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// reading is a watch that is read all the time.
type reading struct {
	watch kv.Watch
	stop  context.CancelFunc
	at    chan uint64 // each frontier
	ended chan error
}

func read(t *testing.T, c *client, after kv.Cursor) *reading {
	t.Helper()
	w, err := c.bucket.Open(testkit.Within(t, bound), kv.OpenRequest{Scope: kv.AllKeys(), After: after})
	testkit.Must(t, err)
	ctx, stop := context.WithCancel(context.Background())
	r := &reading{watch: w, stop: stop, at: make(chan uint64, 1000), ended: make(chan error, 1)}
	go func() {
		for {
			d, err := w.Next(ctx, kv.Delivery{}, 100, 1<<20)
			if err != nil {
				r.ended <- err
				return
			}
			r.at <- d.Frontier
		}
	}()
	return r
}

// reaches waits for a frontier, or the end of the watch.
func (r *reading) reaches(t *testing.T, rev uint64) error {
	t.Helper()
	for ctx := testkit.Within(t, bound); ; {
		select {
		case at := <-r.at:
			if at >= rev {
				return nil
			}
		case err := <-r.ended:
			return err
		case <-ctx.Done():
			t.Fatalf("the watch does not reach revision %d", rev)
		}
	}
}

// TestSupersessionAfterQuietIsNoExpiry: on a bucket whose values only age out, the cursor's age counts from the last probe that found
// it at the head, not from its write. So a burst on one key that the watch receives late does not expire it, whether the bucket is new
// or was quiet for more than half the age limit.
func TestSupersessionAfterQuietIsNoExpiry(t *testing.T) {
	for _, c := range []struct {
		name          string
		before, quiet time.Duration // between the last write and the watch, and after the watch began; 0 is no write
	}{
		{"a new bucket", 0, 0},
		{"a new bucket, later", 0, maxAge * 3 / 4},
		{"quiet before the watch", maxAge * 3 / 4, 0},
		{"quiet under the watch", time.Second, maxAge * 3 / 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			bubble(t, func(t *testing.T) {
				h := &host{dir: filepath.Join(dir, "server")}
				h.start(t)
				defer h.stop()
				writer, reader := dial(t, h, 1, natskv.BucketConfig{MaxAge: maxAge}), dial(t, h, 2, natskv.BucketConfig{})
				defer writer.close(t)
				defer reader.close(t)
				after := kv.Cursor{}
				put := func(i int) uint64 {
					v, err := writer.bucket.Put(testkit.Within(t, bound), "hot", fmt.Append(nil, i), kv.PutOptions{})
					testkit.Must(t, err)
					return v.Seq()
				}
				if c.before > 0 {
					after = kv.CursorAt(put(0))
					time.Sleep(c.before)
				}
				r := read(t, reader, after)
				defer func() {
					r.stop()
					testkit.Must(t, r.watch.Close(testkit.Within(t, bound)))
				}()
				time.Sleep(c.quiet + time.Second)
				reader.line.cut()
				synctest.Wait() // until the server has noticed; a delivery into the broken line would end the watch
				last := uint64(0)
				for i := range 10 {
					last = put(i)
				}
				reader.line.restore()
				if err := r.reaches(t, last); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestQuietThenARestartIsNoExpiry: a watch that ends with the server passes its watermark to the next one. Otherwise a fleet that
// receives a burst late after a quiet period would stop entirely, with no artifact ahead.
func TestQuietThenARestartIsNoExpiry(t *testing.T) {
	for backend := range stores {
		t.Run(backend, func(t *testing.T) {
			dir := t.TempDir()
			bubble(t, func(t *testing.T) {
				s := &story{t: t, seed: 1, r: testkit.Rand(t, 1, 0), backend: backend, kind: "ages", dir: dir, counts: map[string]int{}}
				s.set()
				defer s.clear()
				s.start(s.steady)
				testkit.Must(t, s.steady.f.WaitHydrated(testkit.Within(t, bound)))
				s.write("hot", false)
				s.caughtUp(s.steady)
				time.Sleep(maxAge * 3 / 4)
				s.steady.client.line.cut()
				s.restart()
				s.steady.client.line.cut()
				for range 10 {
					s.write("hot", false)
				}
				s.steady.client.line.restore()
				s.caughtUp(s.steady)
				if st := s.steady.f.Status(); st.Repair != nil {
					t.Errorf("repaired: %+v", st.Repair)
				}
				s.atomic(s.steady)
			})
		})
	}
}
