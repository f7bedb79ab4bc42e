//go:build unix

package monitoring

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	foldtestv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

const journalNode = "FOLD_BENCH_JOURNAL_NODE"

func testBucket(b *testing.B, url string) (*nats.Conn, *natskv.Bucket) {
	nc, err := nats.Connect(url)
	testkit.Must(b, err)
	b.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	testkit.Must(b, err)
	bucket, err := natskv.Open(b.Context(), js, "test", natskv.BucketConfig{})
	testkit.Must(b, err)
	return nc, bucket
}

// runJournalNode reads revisions, and prints the process's CPU time once it has applied each.
func runJournalNode(b *testing.B, url string, journal bool) {
	_, bucket := testBucket(b, url)
	s, err := pebblestore.Open(b.TempDir(), pebblestore.Options{})
	testkit.Must(b, err)
	o := runtime.Options{Logger: slog.New(slog.DiscardHandler)}
	if journal {
		o.Journal = runtime.JournalOptions{MaxAge: 24 * time.Hour, MaxBytes: 64 << 20}
	}
	builder := runtime.NewBuilder(bucket, s, o)
	_, err = ft.RegisterRoute(builder)
	testkit.Must(b, err)
	f, err := builder.Start(b.Context())
	testkit.Must(b, err)
	for rev := runtime.Seq(0); err == nil; {
		if _, err = fmt.Scanln(&rev); err == nil {
			testkit.Must(b, f.WaitApplied(b.Context(), rev))
			fmt.Println("cpu", cpuMillis(b))
		}
	}
	testkit.Must(b, f.Close())
}

// startJournalNode returns a function that returns the node's CPU time in milliseconds, once it has applied a revision.
func startJournalNode(b *testing.B, url string, journal bool) func(rev int) float64 {
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkJournal$", "-test.benchtime=1x")
	cmd.Env = append(os.Environ(), fmt.Sprint(journalNode, "=", url, " ", journal))
	in, err := cmd.StdinPipe()
	testkit.Must(b, err)
	out, err := cmd.StdoutPipe()
	testkit.Must(b, err)
	testkit.Must(b, cmd.Start())
	b.Cleanup(func() { testkit.Must(b, in.Close()); _, _ = io.Copy(io.Discard, out); testkit.Must(b, cmd.Wait()) })
	lines := bufio.NewScanner(out)
	return func(rev int) (ms float64) {
		fmt.Fprintln(in, rev)
		for lines.Scan() {
			if _, err := fmt.Sscanf(lines.Text(), "cpu %f", &ms); err == nil {
				return ms
			}
		}
		b.Fatal("the node ended")
		return 0
	}
}

// BenchmarkJournal overwrites random rows of 200 bytes in a table of 100,000, which two processes follow, one with a journal.
// Run it with -benchtime=1x.
func BenchmarkJournal(b *testing.B) {
	if url, journal, ok := strings.Cut(os.Getenv(journalNode), " "); ok {
		runJournalNode(b, url, journal == "true")
		return
	}
	const rows = 100_000
	url, rnd, last := natstest.NewProcess(b, natstest.Newest, "jetstream {}").URL(), rand.New(rand.NewPCG(1, 1)), 0
	nc, _ := testBucket(b, url)
	publish := func(n, burst int, pause time.Duration, row func() int) {
		for i := 1; i <= n; i++ {
			r := &foldtestv1.Route{Tenant: "t", Domain: fmt.Sprint(row()), NodeId: fmt.Sprintf("%0180d", rnd.Uint64())}
			value, err := proto.Marshal(r)
			testkit.Must(b, err)
			subject := "$KV.test.route.t." + r.Domain
			if i%burst != 0 {
				testkit.Must(b, nc.Publish(subject, value))
			} else {
				_, err = nc.Request(subject, value, time.Minute)
				testkit.Must(b, err)
				<-time.After(pause)
			}
			last++
		}
	}
	publish(rows, 1000, 0, func() int { return last })
	without, with := startJournalNode(b, url, false), startJournalNode(b, url, true)
	without(last)
	with(last)
	random := func() int { return rnd.IntN(rows) }
	publish(2000, 1, time.Millisecond, random) // until the compaction and the count after the load have ended
	for _, burst := range []int{1, 10, 1000} {
		b.Run(fmt.Sprint("burst=", burst), func(b *testing.B) {
			n, off, on := min(5000*burst, 200_000), without(last), with(last)
			publish(n, burst, time.Millisecond, random)
			off, on = without(last)-off, with(last)-on
			b.ReportMetric(1000*off/float64(n), "cpu-µs/update")
			b.ReportMetric(on/off, "with-journal/without")
		})
	}
}
