// Package streamchaos runs three nats-servers and three nova nodes as processes and injects faults under load. It then reads
// every frame of every replica and checks it against the clients' requests, results and timing. The log's order is the
// witness: only the times of the calls are taken on trust.
//
// A program that uses it must call Child first, because the processes are copies of that program.
//
// The servers run behind proxies, while sixteen writers append and fence and readers follow.
//
//	make stream-chaos SEED=3 TIME=10m
//
// options.go lists the faults. When they have ended, each stream must accept appends within a minute. For each stream
// with a finding, the run's folder keeps STREAM.history: every call, every open of a session, and the log by
// position.
//
// Most faults change nova's stream leader. To test recovery on the same server, run:
//
//	go run ./internal/proof/streamchaos/cmd/streamchaos -faults step-down,kill-nats -gap 3s
package streamchaos

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// Kind is a kind of fault.
type Kind string

const (
	// KillNATS kills a nats-server, often the one that leads a stream, and starts it again with its data.
	KillNATS Kind = "kill-nats"
	// KillAllNATS does that to all of them at once.
	KillAllNATS Kind = "kill-all-nats"
	// KillNova kills a node and starts it again.
	KillNova Kind = "kill-nova"
	// StepDown makes a stream's JetStream leader step down, and StepDownMeta the meta leader.
	StepDown     Kind = "step-down"
	StepDownMeta Kind = "step-down-meta"
	// Cut breaks a node's connections to NATS or to its clients, dropping the data in flight.
	Cut Kind = "cut"
	// Isolate does that and refuses new ones for a while.
	Isolate Kind = "isolate"
	// Stall holds bytes back, of one direction or both, and lets them through later, or breaks the connection.
	Stall Kind = "stall"
	// Split partitions a nats-server from its peers but not from the nodes. A leader keeps acting as one for some seconds.
	Split Kind = "split"
	// PauseNATS and PauseNova suspend a process for a while.
	PauseNATS Kind = "pause-nats"
	PauseNova Kind = "pause-nova"
)

// Kinds returns the faults that this platform supports.
func Kinds() []Kind {
	all := []Kind{KillNATS, KillAllNATS, KillNova, StepDown, StepDownMeta, Cut, Isolate, Stall, Split}
	if natstest.CanPause {
		all = append(all, PauseNATS, PauseNova)
	}
	return all
}

// Options configures a run. Zero values select the defaults.
type Options struct {
	// Seed seeds the fault plan and the clients' choices; default 1. It reproduces the plan, but not the exact run.
	Seed uint64
	// Duration is how long faults are injected; default 2 min.
	Duration time.Duration
	// Kinds are the faults; default all of Kinds.
	Kinds []Kind
	// Gap is the mean time from one fault to the next; default 1.2 s.
	Gap time.Duration
	// Settle limits the wait for all streams to accept appends after the last fault, and every other wait; default 60 s.
	Settle time.Duration
	// Dir is where data and logs of the processes go; default a temporary folder, which is removed if nothing is wrong.
	Dir string
	// Progress is called every Every, default 5 s, on one goroutine; may be nil.
	Progress func(Progress)
	Every    time.Duration

	// unchecked lists headers to strip from the nodes' publishes, as a planted bug. faults replaces the plan.
	unchecked []string
	faults    []fault
}

func (o Options) withDefaults() Options {
	o.Seed = cmp.Or(o.Seed, 1)
	o.Duration = cmp.Or(o.Duration, 2*time.Minute)
	o.Gap = cmp.Or(o.Gap, 1200*time.Millisecond)
	o.Settle = cmp.Or(o.Settle, time.Minute)
	o.Every = cmp.Or(o.Every, 5*time.Second)
	if len(o.Kinds) == 0 {
		o.Kinds = Kinds()
	}
	return o
}

// Validate returns an error if an option is invalid.
func (o Options) Validate() error {
	for _, k := range o.Kinds {
		if !slices.Contains(Kinds(), k) {
			return fmt.Errorf("streamchaos: no fault %q; there are %s", k, join(Kinds()))
		}
	}
	if o.Duration < 0 || o.Gap < 0 || o.Settle < 0 || o.Every < 0 {
		return errors.New("streamchaos: a negative duration")
	}
	return nil
}

func join(kinds []Kind) string {
	texts := make([]string, len(kinds))
	for i, k := range kinds {
		texts[i] = string(k)
	}
	return strings.Join(texts, ",")
}

// Progress is what has happened so far.
type Progress struct {
	Since  time.Duration
	Calls  map[string]int // by verdict
	Faults int
	// Last is the newest fault.
	Last string
}
