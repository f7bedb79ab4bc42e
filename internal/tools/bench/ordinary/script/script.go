// Package script is the part that the programs of an ordinary day share. A program answers each line of its standard input with one line.
package script

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
)

// The commands.
const (
	// Stats prints the number of goroutines, and that of the messages to and from NATS.
	Stats = "stats"
	// Write writes 1,000 rows, and reads each back before the next.
	Write = "write"
	// Await waits until the row LastDomain has the origin that follows.
	Await = "await"
)

// All rows belong to Tenant. The row of LastDomain is written after the others.
const (
	Tenant     = "t"
	LastDomain = "last"
)

// Routes is a local copy of the routes.
type Routes interface {
	Origin(domain string) (string, error)
	// Put returns once Origin reads the route.
	Put(*routesv1.Route) error
}

// Obey prints the result of a first read, and then carries out the commands on the standard input.
func Obey(nc *nats.Conn, routes Routes) error {
	answer, err := routes.Origin(LastDomain)
	lines := bufio.NewScanner(os.Stdin)
	for err == nil {
		fmt.Println(answer)
		if !lines.Scan() {
			return lines.Err()
		}
		answer = "done"
		switch command, argument, _ := strings.Cut(lines.Text(), " "); command {
		case Stats:
			answer = fmt.Sprint(runtime.NumGoroutine(), nc.Stats().InMsgs+nc.Stats().OutMsgs)
		case Write:
			err = write(routes)
		case Await:
			err = await(routes, argument)
		default:
			err = fmt.Errorf("unknown command %q", command)
		}
	}
	return err
}

func write(routes Routes) error {
	for i := range 1000 {
		if err := routes.Put(&routesv1.Route{Tenant: Tenant, Domain: fmt.Sprint("own", i), Origin: "10.0.0.1:80"}); err != nil {
			return err
		}
	}
	return nil
}

func await(routes Routes, want string) error {
	for {
		if origin, err := routes.Origin(LastDomain); err != nil || origin == want {
			return err
		}
		time.Sleep(2 * time.Millisecond)
	}
}
