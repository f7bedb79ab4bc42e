// Package script is the part that the programs of an ordinary day share.
// A program prints a line after its first read. Then it answers each line of its standard input with one line.
package script

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/tools/bench/rig"
)

// The commands.
const (
	// Await waits until the revision that follows is applied.
	Await = "await"
	// AwaitAudit waits until a node has audited its rows up to the revision that follows.
	AwaitAudit = "audit"
	// Record begins to note each Commit.
	Record = "record"
	// Commits ends that, and prints them as JSON.
	Commits = "commits"
	// Stats prints the number of goroutines, and that of the messages to and from NATS.
	Stats = "stats"
	// Write writes 1,000 rows, and reads each back before the next.
	Write = "write"
	// Read reads the rows of Tenant that have the Domain of a number below the one that follows, Reads times in all.
	Read = "read"
)

// The programs read and write rows of Tenant. The row of LastDomain is the last of a first load.
const (
	Bucket     = "edge"
	Tenant     = "t"
	LastDomain = "last"
)

// Reads is the number of reads in one Read.
const Reads = 200_000

// Domain returns the domain of a numbered row.
func Domain(i int) string { return "shop" + strconv.Itoa(i) }

// Routes is a local copy of the routes.
type Routes interface {
	Has(domain string) bool
	// Put returns once Has finds the route.
	Put(domain, origin string)
}

// Obey makes a first read, and then carries out the commands on the standard input.
func Obey(nc *nats.Conn, routes Routes, progress *Progress) {
	read := func(domain string) {
		if !routes.Has(domain) {
			rig.Fatalf("the route %s is missing", domain)
		}
	}
	read(LastDomain)
	fmt.Println("read")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		answer := "done"
		switch command, argument, _ := strings.Cut(lines.Text(), " "); command {
		case Await:
			progress.Await(rig.Must(strconv.ParseUint(argument, 10, 64)))
		case AwaitAudit:
			progress.awaitAudit(rig.Must(strconv.ParseUint(argument, 10, 64)))
		case Record:
			progress.record(true)
		case Commits:
			answer = string(rig.Must(json.Marshal(progress.record(false))))
		case Stats:
			answer = fmt.Sprint(runtime.NumGoroutine(), nc.Stats().InMsgs+nc.Stats().OutMsgs)
		case Write:
			for i := range 1000 {
				domain := fmt.Sprint("own", i)
				routes.Put(domain, "10.0.0.1:80")
				read(domain)
			}
		case Read:
			rows := rig.Must(strconv.Atoi(argument))
			for i := range Reads {
				read(Domain(i * 7919 % rows))
			}
		default:
			rig.Fatalf("unknown command %q", command)
		}
		fmt.Println(answer)
	}
}

// Commit says when a program had applied all updates up to a revision.
type Commit struct {
	Revision uint64
	UnixNano int64
}

// Progress is how far a program has followed the bucket. It is safe for concurrent use.
type Progress struct {
	mu        sync.Mutex
	changed   sync.Cond
	applied   uint64
	audited   uint64
	recording bool
	commits   []Commit
}

// NewProgress returns a Progress at revision 0.
func NewProgress() *Progress {
	p := new(Progress)
	p.changed.L = &p.mu
	return p
}

// Advance notes that a revision is applied.
func (p *Progress) Advance(revision uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.applied = revision
	if p.recording {
		p.commits = append(p.commits, Commit{revision, time.Now().UnixNano()})
	}
	p.changed.Broadcast()
}

// Await waits until a revision is applied.
func (p *Progress) Await(revision uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.applied < revision {
		p.changed.Wait()
	}
}

// Audited notes that an audit has covered a revision.
func (p *Progress) Audited(revision uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.audited = revision
	p.changed.Broadcast()
}

func (p *Progress) awaitAudit(revision uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.audited < revision {
		p.changed.Wait()
	}
}

// record turns the recording on or off, and returns the commits so far.
func (p *Progress) record(on bool) []Commit {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.recording = on
	return p.commits
}
