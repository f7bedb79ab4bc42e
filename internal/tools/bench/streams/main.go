// Command streams measures streams and projections beside bare JetStream on the same server.
// Each stream has one replica in files. The servers share one child process, as in nova serve.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/tools/bench/rig"
	"github.com/typedfold/fold/server"
)

const (
	bodyBytes = 128
	perBatch  = 100
	perPage   = 100
	inFlight  = 4000 // records, on both sides

	ours, peer = "nova", "JetStream"
)

var (
	records = rig.Count("records", 1_000_000, "records that are appended, read and projected; a multiple of 1,000")
	calls   = rig.Count("calls", 2000, "calls for each median time")
	rounds  = rig.Count("rounds", 5, "rounds")
	role    = flag.String("role", "", "run as a child process: server or projection")

	ctx  = context.Background()
	body = make([]byte, bodyBytes)
)

func main() {
	rig.Main(func() {
		switch *role {
		case "server":
			serve()
		case "projection":
			runProjection(flag.Arg(0))
		default:
			compare()
		}
	})
}

func compare() {
	if *records%hitsPerAppend != 0 {
		rig.Fatalf("%d records are not a multiple of %d", *records, hitsPerAppend)
	}
	rig.PrintConditions(*rounds)
	natsURL, novaURL, _ := strings.Cut(rig.Start(rig.Self(), "-role", "server").Line(), " ")
	n, b := nova{rig.Must(client.New(novaURL))}, connectBare(natsURL)
	defer b.Conn().Close()
	n.fillHits()

	table := &rig.Table{Title: "Records of 128 bytes", Ours: []string{ours}, Peers: []string{peer}}
	note := func(line string, ourValue, peerValue float64) {
		table.Add(line, ours, ourValue)
		table.Add(line, peer, peerValue)
	}
	for round := range *rounds {
		rig.Logf("round %d of %d", round+1, *rounds)
		table.Add("Records appended a second, in batches of 100", ours, n.batchRate())
		table.Add("Records published a second, one by one", peer, b.rate(false))
		note("Conditional appends of one record a second", n.matchRate(), b.rate(true))
		publish := b.publishTime()
		note("`Producer.Append` beside a publish, median, µs", n.producerTime(), publish)
		note("`Client.Append` beside a publish, median, µs", n.oneShotTime(), publish)
		note("`Decide` beside a publish, median, µs", n.decideTime(), publish)
		table.Add("Records read a second, from messages of 1,000", ours, n.readRate())
		table.Add("The same without decoding them", peer, b.readRate())
		table.Add("A page of 100 of those records at a scattered position, median, µs", ours, n.pageTime())
		rate, peakMB := measureProjection(novaURL)
		table.Add("Records projected onto 100,000 counters a second", ours, rate)
		table.Add("Peak anonymous memory of that, MB", ours, peakMB)
	}
	fmt.Println(table)
}

// serve prints the URLs of both servers, and runs them until the standard input ends.
func serve() {
	ns := rig.Must(natstest.Start(natstest.Options{StoreDir: rig.TempDir()}))
	inProcess := server.Config{Connect: []nats.Option{nats.InProcessServer(natstest.Raw(ns))}}
	streams := rig.Must(server.Open(ctx, inProcess, server.Options{}))
	listener := rig.Must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { rig.Check(streams.Serve(listener)) }()
	fmt.Println(ns.URL(), "http://"+listener.Addr().String())
	rig.Must(io.Copy(io.Discard, os.Stdin))
}

// singles is how many records are sent one by one. That is slower, so they are fewer.
func singles() int { return *records / 4 }

func perSecond(n int, began time.Time) float64 { return float64(n) / time.Since(began).Seconds() }

// medianTime returns the median of a call's microseconds.
func medianTime(call func()) float64 {
	took := make([]float64, *calls)
	for i := range took {
		began := time.Now()
		call()
		took[i] = rig.Micros(time.Since(began))
	}
	return rig.Median(took)
}

func checkCount(what string, got, want int) {
	if got != want {
		rig.Fatalf("%s has %d records, not %d", what, got, want)
	}
}

// secondRead returns the rate of a second read of all records, so that each side finds the server's caches warm.
func secondRead(read func()) float64 {
	read()
	began := time.Now()
	read()
	return perSecond(*records, began)
}
