//go:build unix

package drill

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// This file runs fold recover once. It connects through a relay, so that a seed can interfere at a certain message.

// Exit codes of fold recover.
const (
	exitRecovered = 0
	exitRefused   = 1
	exitNotInTime = 3
	exitElsewhere = 4
	exitKilled    = -1
)

// recoverRun is the result of one run.
type recoverRun struct {
	Outcome   string
	Next      string
	Obstacles []struct {
		Reason, Text string
		Forcible     bool
	}

	code int
	// rows and permits count those that the command has sent to the server.
	rows, permits int
}

// reasons returns the distinct reasons of a refusal, in order.
func (run recoverRun) reasons() (all []string) {
	for _, o := range run.Obstacles {
		all = append(all, o.Reason)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// moment is a point in a run: just before the command's nth message of a kind. The zero value never comes.
type moment struct {
	kind string
	n    int
}

// Kinds of messages. One message may be of several.
const (
	anyMessage    = "message"
	rowMessage    = "row"
	permitMessage = "permit"
	progress      = "record of its progress"
	afterPermit   = "message after the permit"
)

func drawMoment(r *rand.Rand) moment {
	return oneOf(r,
		moment{anyMessage, 1 + r.IntN(60)},
		moment{rowMessage, 2 + r.IntN(4)},
		moment{rowMessage, 2 + r.IntN(20)},
		moment{progress, 1 + r.IntN(2)},
		moment{permitMessage, 1},
		moment{afterPermit, 1 + r.IntN(8)},
	)
}

// wiretap reads what a command sends.
type wiretap struct {
	// killAt is when kill is called. Nothing that the command sends from then on reaches the server.
	killAt moment
	kill   func()
	// rival is called once the command has chosen what to write, and before its first row reaches the server.
	rival func()

	mu       sync.Mutex
	sent     map[string]int
	isKilled bool
}

// read is the function of [natstest.Relay.Rewrite]. It holds back an incomplete line.
func (w *wiretap) read(sent []byte) (kept int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for line := range bytes.Lines(sent) {
		if !w.isKilled && !bytes.HasSuffix(line, []byte("\n")) {
			return len(line)
		}
		if !w.isKilled {
			w.note(string(line))
		}
		if w.isKilled {
			clear(line) // the server closes the connection at these zeros
		}
	}
	return 0
}

func (w *wiretap) note(line string) {
	subject, isMessage := strings.CutPrefix(strings.TrimPrefix(line, "H"), "PUB ")
	if !isMessage {
		return
	}

	kinds := []string{anyMessage}
	switch {
	case strings.HasPrefix(subject, "$KV.edge.route."):
		kinds = append(kinds, rowMessage)
	case strings.HasPrefix(subject, "$KV.edge-permit.adopt-log "):
		kinds = append(kinds, permitMessage)
	case strings.HasPrefix(subject, "$KV.edge-permit."):
		kinds = append(kinds, progress)
	}
	if w.sent[permitMessage] > 0 {
		kinds = append(kinds, afterPermit)
	}

	if slices.Contains(kinds, w.killAt.kind) && w.sent[w.killAt.kind]+1 == w.killAt.n {
		w.isKilled = true
		w.kill()
		return
	}
	if slices.Contains(kinds, rowMessage) && w.sent[rowMessage] == 0 {
		w.rival()
	}
	for _, kind := range kinds {
		w.sent[kind]++
	}
}

// runRecover runs fold recover on a node. rival makes a change that competes with the command's writes.
func (in *incident) runRecover(m *member, flags []string, killAt moment, rival func() error) (run recoverRun) {
	in.Helper()
	relay := testkit.Value(natstest.StartRelay(natstest.Quality{}, m.region.srv.Addr))
	defer relay.Close()

	args := append([]string{"recover", m.dir, "--yes", "--json", "--server", relay.URL()}, flags...)
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(in.ctx(), filepath.Join(bin, "fold"), args...)
	cmd.Dir, cmd.Env = m.region.shell.dir, m.region.shell.env
	cmd.Stdout, cmd.Stderr = &stdout, &stderr

	tap := &wiretap{killAt: killAt, sent: map[string]int{}}
	tap.kill = func() { _ = cmd.Process.Kill() } // it may have ended by itself
	tap.rival = func() {
		if err := rival(); err != nil {
			in.Errorf("the rival writer has failed: %v", err)
		}
	}
	relay.Rewrite(tap.read)

	tap.mu.Lock() // until cmd.Process is set
	err := cmd.Start()
	tap.mu.Unlock()
	testkit.Must(in, err)

	if err := cmd.Wait(); !errors.As(err, new(*exec.ExitError)) {
		testkit.Must(in, err)
	}
	relay.Close()

	run.code = cmd.ProcessState.ExitCode()
	run.rows = tap.sent[rowMessage]
	run.permits = tap.sent[permitMessage]
	end := fmt.Sprint("exits with ", run.code)
	if run.code == exitKilled {
		end = fmt.Sprintf("is killed before %s %d", killAt.kind, killAt.n)
	}
	in.Logf("on %s, fold recover %s sends %d rows and %d permits, and %s\n%s%s",
		m.name, flags, run.rows, run.permits, end, &stdout, &stderr)

	switch run.code {
	case exitKilled:
		if !tap.isKilled {
			in.Fatal("got no end of fold recover, want one within minutes")
		}
	case exitNotInTime:
	case exitRecovered, exitRefused, exitElsewhere:
		if err := json.Unmarshal(stdout.Bytes(), &run); err != nil {
			in.Fatalf("got the error %q for the output of fold recover, want one JSON object", err)
		}
	default:
		in.Fatalf("got the exit code %d from fold recover, want 0, 1, 3 or 4", run.code)
	}
	return run
}
