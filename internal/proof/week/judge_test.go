package week

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

const (
	// aftermath is how long the traffic goes on after a step.
	aftermath = 6 * time.Second
	// recovery is how long the nodes then have to get well.
	recovery = 30 * time.Second
	// maxFaults bounds the report of one step.
	maxFaults = 8
)

// doubtConditions are those by which a node says that it may have missed writes.
var doubtConditions = []string{"unconfirmed", "audit_pending"}

const (
	// watchLost is the warning that NATS is down.
	watchLost = "fold: watch lost; reads may be stale"
	// openFailed is the warning of a node that has not got its watch back, for a reason that its attributes name.
	openFailed = "fold: opening the watch failed"
)

// enter begins a step, unless it has begun.
func (f *fleet) enter(step string) {
	if step == f.step {
		return
	}
	f.judgeLog() // of the wait for the other fleets
	f.step, f.faults[step] = step, nil
	f.mustDoubt = f.mustDoubt || step == f.doubts
	if step == natsRestart {
		f.log.beginOutage()
	}
}

func (f *fleet) fault(format string, args ...any) {
	text, known := fmt.Sprintf(format, args...), f.faults[f.step]
	if len(known) < maxFaults && !slices.Contains(known, text) {
		f.faults[f.step] = append(known, text)
	}
}

// judge ends a step.
func (f *fleet) judge() {
	f.work(aftermath, busy)
	deadline := time.Now().Add(recovery)
	faults := f.inspect()
	for ; len(faults) > 0 && time.Now().Before(deadline); faults = f.inspect() {
		f.work(calm, calm)
	}
	for _, fault := range faults {
		f.fault("%s", fault)
	}
	f.judgeLog()
}

// inspect returns what is wrong with the nodes now.
func (f *fleet) inspect() (faults []string) {
	for _, n := range f.nodes {
		for _, fault := range append(f.wrongConditions(n), f.wrongRows(n)...) {
			faults = append(faults, n.name+" "+fault)
		}
	}
	return faults
}

func (f *fleet) wrongConditions(n *node) (faults []string) {
	doubts := false
	for _, c := range n.db.Status().Conditions(time.Now()) {
		switch {
		case len(c.Findings) == 0:
		case c.Name == "disk_low": // that is about the machine
		case f.mustDoubt && slices.Contains(doubtConditions, c.Name):
			doubts = true
		case f.mustDoubt && c.Name == "writes_failing": // increment checks why they do
		default:
			faults = append(faults, fmt.Sprintf("reports %s (%s), want no problem", c.Name, c.Findings[0].Text))
		}
	}
	if f.mustDoubt && !doubts {
		faults = append(faults, fmt.Sprintf("reports no doubt, want one of %v", doubtConditions))
	}
	return faults
}

func (f *fleet) wrongRows(n *node) []string {
	ctx, cancel := f.bounded()
	defer cancel()
	rows, err := n.db.Tables.rows(ctx)
	if err != nil {
		return []string{fmt.Sprintf("fails to list its rows with %v, want no error", err)}
	}

	// Only a real loss excuses a row. A false alarm does not.
	hasLost := f.step == loneMiss && f.mustDoubt
	if text := f.model.differences(rows, func(k key) bool { return hasLost && f.unseen[k] }); text != "" {
		return []string{"has " + text}
	}
	return nil
}

func (f *fleet) judgeLog() {
	for _, w := range f.log.takeWarnings() {
		isExpiry := strings.Contains(w.attributes, "expired: the bucket starts at revision")
		isOfOutage := w.inOutage && (w.message == watchLost || (w.message == openFailed && !isExpiry))
		// Where every key is busy, each restart looks like a loss, even if a peer then settles it.
		mayExpire := f.mustDoubt || (f.onlyHot && !f.pinned)
		isExpected := isOfOutage || (isExpiry && mayExpire)
		if !isExpected {
			f.fault("%s has logged %q%s, want no warning", w.node, w.message, w.attributes)
		}
	}
}

// nodeLog is the log of a fleet's nodes. It is safe for concurrent use.
type nodeLog struct {
	testkit.Log

	mu       sync.Mutex
	warnings []warning
	inOutage bool
}

type warning struct {
	node, message, attributes string
	inOutage                  bool
}

func (l *nodeLog) beginOutage() { l.setOutage(true) }
func (l *nodeLog) endOutage()   { l.setOutage(false) }

func (l *nodeLog) setOutage(inOutage bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inOutage = inOutage
}

func (l *nodeLog) warn(node, message, attributes string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.warnings = append(l.warnings, warning{node, message, attributes, l.inOutage})
}

// takeWarnings returns the warnings and errors since the last call.
func (l *nodeLog) takeWarnings() []warning {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken := l.warnings
	l.warnings = nil
	return taken
}

func (l *nodeLog) handler(node string) slog.Handler {
	text := slog.NewTextHandler(&l.Log, nil).WithAttrs([]slog.Attr{slog.String("node", node)})
	return slog.NewMultiHandler(text, warningHandler{l, node})
}

// connectionErrors records the errors that a node's connection would otherwise send to the default logger.
func (l *nodeLog) connectionErrors(node string) nats.Option {
	return nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
		l.warn(node, "error on the NATS connection", fmt.Sprint(" err=", err))
	})
}

// warningHandler is a slog.Handler that records a node's warnings and errors.
type warningHandler struct {
	log  *nodeLog
	node string
}

func (h warningHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}
func (h warningHandler) WithAttrs([]slog.Attr) slog.Handler { return h }
func (h warningHandler) WithGroup(string) slog.Handler      { return h }

func (h warningHandler) Handle(_ context.Context, r slog.Record) error {
	var attributes strings.Builder
	for a := range r.Attrs {
		if a.Key != "hint" {
			fmt.Fprint(&attributes, " ", a)
		}
	}
	h.log.warn(h.node, r.Message, attributes.String())
	return nil
}
