package nodes

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/internal/testkit"
	gatewayv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/gateway/v1/gatewayv1fold"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
)

// keptLog holds a node's log.
type keptLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *keptLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *keptLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *keptLog) option() fold.Option   { return fold.Logger(slog.New(slog.NewTextHandler(l, nil))) }
func (l *keptLog) count(text string) int { return strings.Count(l.String(), text) }

// warnings leaves out those about the disk that the test runs on.
func (l *keptLog) warnings() int {
	return l.count("level=WARN") + l.count("level=ERROR") - l.count("disk low") - l.count("slow disk")
}

func problemsOf(s fold.Status) []string {
	s.Store.TotalBytes = 0
	return problem.Names(s.Conditions(time.Now()))
}

func putSites(t *testing.T, db *nodetest.DB, numbers ...int) {
	t.Helper()
	for _, i := range numbers {
		_, err := db.Tables.Site.Put(testkit.Context(t), nodetest.Site(i))
		testkit.Must(t, err)
	}
}

func purgeSites(t *testing.T, s *natstest.Server, opts ...jetstream.StreamPurgeOpt) {
	t.Helper()
	js, err := jetstream.New(nodetest.Connect(t, s))
	testkit.Must(t, err)
	stream, err := js.Stream(testkit.Context(t), "KV_test")
	testkit.Must(t, err)
	testkit.Must(t, stream.Purge(testkit.Context(t), opts...))
}

func rareAudits(c *fold.Config) { c.Repair.AuditEvery = 1e5 * time.Hour }

func TestRestartWarnsOnlyOfAFault(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		puts            []int
		deletes, purges bool
		rows, warnings  int
	}{
		"no write":                  {rows: 3},
		"the newest key":            {puts: []int{2}, rows: 3},
		"an older key twice":        {puts: []int{1, 1}, rows: 3},
		"all keys twice":            {puts: []int{0, 1, 2, 0, 1, 2}, rows: 3},
		"all keys, and one deleted": {puts: []int{0, 1, 2, 1, 2}, deletes: true, rows: 2},
		"a purge":                   {puts: []int{0, 1}, purges: true, rows: 1, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, dir := natstest.New(t), t.TempDir()
			writer := nodetest.Open(t, s, t.TempDir(), nodetest.Create, nodetest.NoBallast)
			putSites(t, writer, 0, 1, 2)
			testkit.Must(t, nodetest.Open(t, s, dir, nodetest.NoBallast).Close())
			putSites(t, writer, c.puts...)
			if c.deletes {
				err := writer.Tables.Site.Delete(testkit.Context(t), naturalv1fold.SiteKey{Tenant: nodetest.Site(0).Tenant, Host: nodetest.Site(0).Host})
				testkit.Must(t, err)
			}
			if c.purges {
				purgeSites(t, s, jetstream.WithPurgeKeep(1))
			}

			var log keptLog
			db := nodetest.Open(t, s, dir, nodetest.NoBallast, rareAudits, log.option())
			testkit.Must(t, db.WaitHydrated(testkit.Context(t)))
			rows, err := nodetest.ScanSites(t, db)
			testkit.Must(t, err)
			if problems := problemsOf(db.Status()); rows != c.rows || len(problems) > 0 {
				t.Errorf("%d rows and problems %v, want %d and none", rows, problems, c.rows)
			}
			if log.warnings() != c.warnings || (log.count("expired") > 0) != c.purges {
				t.Errorf("want %d warnings:\n%s", c.warnings, &log)
			}
		})
	}
}

func TestPurgeIsAProblemUntilItsAudit(t *testing.T) {
	t.Parallel()
	s := natstest.New(t)
	db := nodetest.Open(t, s, t.TempDir(), nodetest.Create, nodetest.NoBallast, rareAudits)
	putSites(t, db, 0, 1, 2)
	purgeSites(t, s)
	testkit.Eventually(t, "the purge shows", func() bool { return fmt.Sprint(problemsOf(db.Status())) == "[FoldAuditPending]" })
}

func TestRestartOfNATSLogsOneWarning(t *testing.T) {
	t.Parallel()
	const ttl, failedOpens = 30 * time.Second, 3
	s := natstest.New(t)
	var work sync.WaitGroup
	t.Cleanup(work.Wait)
	logs := map[*fold.DB[gatewayv1fold.NamesTables]]*keptLog{}
	losses, elected := make(chan struct{}, 1000), make(chan struct{}, 1000)
	for _, name := range []string{"a", "b"} {
		log := &keptLog{}
		db, err := fold.Open(testkit.Context(t), nodetest.Connect(t, s), t.TempDir(), gatewayv1fold.Names, nodetest.Create, nodetest.NoBallast, log.option(),
			fold.Join(name, nil), fold.Artifacts(), fold.Journal(time.Hour, 1<<24),
			func(c *fold.Config) { c.Events.WatchLost = func(error) { losses <- struct{}{} } })
		testkit.Must(t, err)
		t.Cleanup(func() { testkit.Must(t, db.Close()) })
		_, err = db.StartSession(ttl, func(ctx context.Context, s *fold.Session) error {
			_, err := db.With(s).Claim.Put(ctx, &gatewayv1.Claim{Host: name + ".example", Node: name})
			return err
		})
		testkit.Must(t, err)
		work.Go(func() {
			_ = db.Elect(t.Context(), "job", ttl, func(context.Context) error { elected <- struct{}{}; return nil }) // ends with the test
		})
		testkit.Eventually(t, "the session has its row", func() bool {
			has, _ := db.Tables.Claim.Has(t.Context(), gatewayv1fold.ClaimKey{Host: name + ".example"})
			return has
		})
		logs[db] = log
	}
	testkit.Eventually(t, "a node is elected", func() bool { return len(elected) > 0 })
	testkit.Eventually(t, "the first export has ended", func() bool { // one that the outage cuts short has a warning of its own
		return slices.ContainsFunc(slices.Collect(maps.Values(logs)), func(l *keptLog) bool { return l.count("artifact published") > 0 })
	})

	s.Stop()
	testkit.Eventually(t, "the nodes have tried again", func() bool { return len(losses) >= len(logs)*failedOpens })
	testkit.Must(t, s.Restart())
	for db, log := range logs {
		testkit.Eventually(t, "the node is well", func() bool { return log.count("watch opened") > 1 && len(problemsOf(db.Status())) == 0 })
		if log.warnings() != 1 || log.count("watch opened") != 2 {
			t.Errorf("want one warning, and one new watch:\n%s", log)
		}
	}
}
