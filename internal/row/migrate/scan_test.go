package migrate

import (
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/testkit"
	unindexedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/unindexed/v1"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

const storedRows = 1000

// countingStore counts the steps of its iterators. It has only the capabilities that a test gives it.
type countingStore struct {
	store.Store
	capability.Holder
	steps atomic.Int64
}

func (s *countingStore) Iter(o store.IterOptions) (store.Iterator, error) {
	it, err := s.Store.Iter(o)
	return countingIterator{it, &s.steps}, err
}

type countingIterator struct {
	store.Iterator
	steps *atomic.Int64
}

func (it countingIterator) Next() bool {
	it.steps.Add(1)
	return it.Iterator.Next()
}

// storeWithRejections returns a store of storedRows routes, of which an earlier start has rejected some.
func storeWithRejections(t *testing.T, rejected int) *countingStore {
	s := &countingStore{Store: testkit.Value(logstore.Open(t.TempDir(), logstore.Options{Durability: logstore.None}))}
	t.Cleanup(func() { testkit.Must(t, s.Close()) })

	var b store.Batch
	for i := range storedRows {
		u := kv.Update{Key: fmt.Sprintf("route.t.d%04d", i), Op: kv.OpPut, Version: kv.Revision(1)}
		if i < rejected {
			u.Value = []byte("bad")
		}
		b.Updates = append(b.Updates, u)
	}
	testkit.Must(t, s.Apply(t.Context(), &b, kv.CursorAt(1)))

	scanRoutes(t, s, nil)
	s.steps.Store(0)
	return s
}

// scanRoutes runs the scan of a start that accepts only empty values, and returns its log.
func scanRoutes(t *testing.T, s store.Store, serve func(Offered)) string {
	t.Helper()

	var log strings.Builder
	anyKey := func(string) bool { return true }
	codec := testkit.Value(rowcodec.Compile(new(unindexedv1.Route).ProtoReflect().Type()))
	m := Migration{
		Store:     s,
		Tables:    []Table{{Codec: codec, Owns: anyKey, ValidKey: anyKey}},
		Log:       slog.New(slog.NewTextHandler(&log, nil)),
		BatchRows: storedRows / 10,
	}
	scans, _, err := m.Begin(t.Context(), nil)
	testkit.Must(t, err)

	_, err = scans[0].Run(t.Context(), Judge{
		Try: func(trial Trial) (Result, error) {
			if len(trial.Value) > 0 {
				return Result{Rejection: []byte("not empty")}, nil
			}
			return Result{}, nil
		},
		Serve:    serve,
		Rejected: func([]byte) {},
		Describe: func(rejection []byte) string { return string(rejection) },
	})
	testkit.Must(t, err)

	return log.String()
}

func TestSlowScanReadsEachRowOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := storeWithRejections(t, 0)
		capability.Of(s).Usage = func(lower, upper []byte) uint64 {
			var size uint64
			bounds := store.IterOptions{Lower: lower, Upper: upper}
			testkit.Must(t, store.Each(t.Context(), s.Store, bounds, func(store.Iterator) (bool, error) {
				size += 150
				return true, nil
			}))
			return size
		}

		log := scanRoutes(t, s, func(Offered) { time.Sleep(10 * time.Second / storedRows) })

		if want := "percent=50 left=5s"; !strings.Contains(log, want) {
			t.Errorf("the log is %q, want it to contain %q", log, want)
		}
		if steps := s.steps.Load(); steps > storedRows*1.1 {
			t.Errorf("the start read %d keys, want about %d", steps, storedRows)
		}
	})
}

func TestScanUsesTheCacheOnlyForManyRejections(t *testing.T) {
	for rejected, want := range map[int]int{0: storedRows, 1: storedRows - 1, fewRejections + 1: 0} {
		s := storeWithRejections(t, rejected)
		scanning := false
		capability.Of(s).BeginScan = func() func() {
			scanning = true
			return func() { scanning = false }
		}

		uncached := 0
		scanRoutes(t, s, func(Offered) {
			if scanning {
				uncached++
			}
		})

		if uncached != want {
			t.Errorf("with %d rejections, %d rows were read without the cache, want %d", rejected, uncached, want)
		}
		if scanning {
			t.Errorf("with %d rejections, the cache is still off after the scan", rejected)
		}
	}
}
