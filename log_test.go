package fold_test

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// transcript keeps the lines of a log, with those of the debug level apart.
type transcript struct {
	mu           sync.Mutex
	lines, debug []string
}

var (
	// varyingAttrs matches the attributes that differ between runs, and the one that every line has.
	varyingAttrs = regexp.MustCompile(`^time=\S+ | (bucket|took|err|hint)=("(\\.|[^"\\])*"|\S+)|\n`)
	// varyingLines matches the lines that depend on the machine's disk or speed.
	varyingLines = regexp.MustCompile(
		`disk low|slow disk|cgroup|down_for=|stale rows|not catching up|nothing has changed`)
)

func (l *transcript) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	text := varyingAttrs.ReplaceAllString(string(line), "")
	if strings.HasPrefix(text, "level=DEBUG") {
		l.debug = append(l.debug, text)
	} else if !varyingLines.MatchString(text) {
		l.lines = append(l.lines, text)
	}
	return len(line), nil
}

// openFailed may be logged any number of times while a server stops or starts.
const openFailed = `level=WARN msg="fold: opening the watch failed"`

// expect waits for as many lines as it is given, and compares them with those since its last call.
// It ignores openFailed unless that is wanted.
func (l *transcript) expect(t *testing.T, step string, want ...string) {
	t.Helper()
	var got []string
	defer func() {
		if !slices.Equal(got, want) {
			t.Errorf("%s logs:\n%s\nwant:\n%s", step, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}()

	testkit.EventuallyWithin(t, time.Minute, step+" is logged", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, line := range l.lines {
			if line != openFailed || slices.Contains(want, line) {
				got = append(got, line)
			}
		}
		l.lines = nil
		return len(got) >= len(want)
	})
}

func TestLogAtTheDefaultLevel(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	dir := t.TempDir()
	log := &transcript{}
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	open := func() *nodetest.DB {
		rareAudits := func(c *fold.Config) { c.Repair.AuditEvery = 1e5 * time.Hour }
		return nodetest.Open(t, s, dir, nodetest.Create, nodetest.NoBallast, rareAudits, fold.Logger(logger))
	}
	put := func(db *nodetest.DB, site int) {
		_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Site(site))
		testkit.Must(t, err)
	}

	db := open()
	put(db, 1)
	testkit.Must(t, db.Close())
	log.expect(t, "a first start",
		`level=INFO msg="fold: watch opened; loading from the start" last_revision=0`,
		`level=INFO msg="fold: caught up; there was nothing to load"`)

	db = open()
	log.expect(t, "a restart",
		`level=INFO msg="fold: watch opened; resuming" after=1 last_revision=1`,
		`level=INFO msg="fold: caught up" revision=1`)

	s.Stop()
	log.expect(t, "an outage", `level=WARN msg="fold: watch lost; reads may be stale"`)
	testkit.Must(t, s.Restart())
	log.expect(t, "the end of an outage", `level=INFO msg="fold: watch opened; resuming" after=1 last_revision=1`)
	testkit.Must(t, db.Close())

	writer := nodetest.Open(t, s, t.TempDir(), nodetest.NoBallast)
	put(writer, 2)
	put(writer, 3)
	testkit.Must(t, writer.Close())
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	stream, err := js.Stream(testkit.Context(t), "KV_test")
	testkit.Must(t, err)
	testkit.Must(t, stream.Purge(testkit.Context(t), jetstream.WithPurgeKeep(1)))

	db = open()
	log.expect(t, "a repair",
		`level=WARN msg="fold: the bucket has removed messages that this node had not read" deleted_rows=1`,
		`level=INFO msg="fold: repair done" why="the bucket had dropped updates that this node had not read" `+
			`how="the repair reads the bucket's current values again" deleted_rows=1`,
		`level=INFO msg="fold: watch opened; loading from the start" last_revision=3`,
		`level=INFO msg="fold: caught up" revision=3`)
	testkit.Must(t, db.Close())

	testkit.Must(t, js.DeleteKeyValue(testkit.Context(t), "test"))
	put(nodetest.Open(t, s, t.TempDir(), nodetest.Create, nodetest.NoBallast), 4)
	open()
	log.expect(t, "a refused repair",
		openFailed,
		`level=ERROR msg="fold: stopped applying updates" revision=3`)

	log.mu.Lock()
	defer log.mu.Unlock()
	if debug := strings.Join(log.debug, "\n"); !strings.Contains(debug, "plan_repair") {
		t.Errorf("the debug level has:\n%s\nwant the decisions of the repairs", debug)
	}
}
