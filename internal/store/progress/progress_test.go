package progress_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/logstore"
)

func TestProject(t *testing.T) {
	for _, test := range []struct {
		from, done, total uint64
		want              string
	}{
		{0, 25, 100, "25%, about 30s left"},
		{50, 75, 100, "75%, about 10s left"}, // an earlier run has done half
		{50, 50, 100, "50%"},
		{0, 120, 100, "99%, about 1s left"}, // the total was an estimate
		{0, 7, 0, "0%"},
	} {
		if got := progress.Text(progress.Project(test.from, test.done, test.total, 10*time.Second)); got != test.want {
			t.Errorf("from %d to %d of %d: %q, want %q", test.from, test.done, test.total, got, test.want)
		}
	}
}

func TestOnlyLongWorkIsReported(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		counts := 0
		m := progress.Meter{Log: slog.New(slog.NewTextHandler(&log, nil)), Work: "sorting", Dir: dir}
		m.Total = func() uint64 { counts++; return 100 }
		m.Begin(0)
		m.Set(1)
		if s := progress.Read(dir); s != nil || counts != 0 {
			t.Errorf("at once the state is %+v after %d counts, want none", s, counts)
		}
		for done := range uint64(6) {
			time.Sleep(time.Second)
			m.Set(10 * (done + 1))
		}
		want := progress.State{Work: "sorting", Percent: 60, Left: 4 * time.Second}
		if s := progress.Read(dir); s == nil || *s != want || counts != 1 {
			t.Errorf("the state is %+v after %d counts, want %+v after one", s, counts, want)
		}
		if _, got, _ := strings.Cut(log.String(), "msg="); got != "\"fold: sorting\" percent=50 left=5s\n" {
			t.Errorf("the log has %q, want one line, at 50%%", got)
		}
		m.End()
		if s := progress.Read(dir); s != nil {
			t.Errorf("after the end the state is %+v, want none", s)
		}
	})
}

func TestCountExtrapolatesFromDiskUsage(t *testing.T) {
	s := testkit.Value(logstore.Open(t.TempDir(), logstore.Options{Durability: logstore.None}))
	defer s.Close()
	const keys = 270_000
	var b store.Batch
	for i := range keys {
		b.Ops = append(b.Ops, store.Op{Key: fmt.Appendf(nil, "i%06d", i)})
	}
	testkit.Must(t, s.Apply(t.Context(), &b, kv.CursorAt(1)))
	tenfold := func(_, upper []byte) uint64 { return map[bool]uint64{true: 10, false: 1}[len(upper) == 1] }
	for want, usage := range map[uint64]progress.Usage{keys: nil, 10 << 18: tenfold} {
		got, err := progress.Count(t.Context(), s, usage, store.WithPrefix([]byte("i")), nil)
		if got != want || err != nil {
			t.Errorf("Count returns %d, %v; want %d", got, err, want)
		}
	}
}
