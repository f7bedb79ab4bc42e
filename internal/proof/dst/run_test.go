package dst

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// domain is the state that a consumer builds from its hooks in one run.
type domain struct {
	w    *world
	rows map[string]uint64
	high map[string]uint64 // the latest revision seen of each key
}

func (d *domain) loaded(key string, rev uint64) { d.rows[key], d.high[key] = rev, rev }

// sees applies one change, and checks that no key goes back and that no repair deletes a current value.
func (d *domain) sees(key string, op kv.Op, reason kv.Reason, rev uint64) {
	w := d.w
	w.mu.Lock()
	defer w.mu.Unlock()
	fail := func(format string, args ...any) {
		w.breaks(fmt.Errorf("hooks: %s at %d: %s", key, rev, fmt.Sprintf(format, args...)))
	}
	swept := isSession(key) && reason == kv.ReasonMaxAge
	if rev == 0 && reason != kv.ReasonRepair && !swept && !w.bent {
		fail("%v without a revision, for %v", op, reason)
	}
	if rev != 0 && !w.anyRevision() {
		if rev < d.high[key] && !w.bent && w.story.history <= 1 {
			fail("%v after revision %d", op, d.high[key])
		}
		d.high[key] = rev
	}
	switch {
	case op == kv.OpPut:
		d.rows[key] = rev
	case op.Removes(), swept:
		if (reason == kv.ReasonRepair || swept) && !w.anyRevision() {
			if current, ok := w.expected()[key]; ok && current.rev == d.rows[key] {
				fail("a repair deletes the current value, of revision %d", d.rows[key])
			}
		}
		delete(d.rows, key)
	}
}

// face is a running fold.
type face struct {
	ended <-chan struct{}
	err   func() error
	stop  func() error // and close the store
}

// start begins a run.
func (w *world) start() (*face, error) {
	s, err := w.disk.open()
	if err != nil {
		return nil, err
	}
	w.store = &faultStore{Store: s, w: w}
	w.domain = &domain{w: w, rows: map[string]uint64{}, high: map[string]uint64{}}
	c := s.Cursor()
	if w.measured && w.tally.runs > 0 && !c.IsNone() && c != w.committed {
		return nil, errors.Join(fmt.Errorf("the store is at %v, %v was committed", c, w.committed), s.Close())
	}
	w.runs++
	w.committed, w.told, w.reported, w.quit, w.f = c, kv.Cursor{}, false, nil, nil
	if w.measured && w.tally.runs == 0 && c.IsNone() {
		w.firstLoad = w.head()
	}
	if w.measured {
		w.tally.runs++
	}
	o := w.story.repair
	if len(w.artifacts) > 0 || w.story.emptySource {
		o.Source = w
	}
	if w.atLog != nil && logKinds[w.atLog.kind].lies {
		o.AuditEvery = 2 * lookEvery
	}
	if o.AuditEvery == 0 && w.story.tables != 0 {
		o.AuditEvery = rarely
	} else if o.AuditEvery == 0 {
		o.AuditEvery = -1
	}
	if w.plant.options != nil {
		w.plant.options(&o)
	}
	o.AdoptNewLog = o.AdoptNewLog || w.atLog != nil && logKinds[w.atLog.kind].recreates
	o.Chunk, o.RunBytes, o.Scratch = 2, 16<<10, w.dir
	events := runtime.Events{RepairDone: w.repaired, AuditDone: w.repaired}
	batch := runtime.BatchOptions{Max: w.max}
	if w.order == orderWindow {
		batch.Window = window
	}
	b, top := w.plant.aBucket(&bucket{Log: w.log, w: w}), w.plant.aStore(w.store)
	if w.face == faceFold {
		return w.startFold(b, top, runtime.Options{Scope: w.scope, Repair: o, Events: events, Batch: batch, OnApplied: w.applied, Logger: quiet})
	}
	return w.startApplied(runtime.WatchConfig{Watcher: b, Store: top, Reader: b, Scope: w.scope, Repair: o, Events: events, Batch: batch, OnApplied: w.applied, Logger: quiet})
}

// mostAtOnce is the number of repairs in one instant that counts as a busy loop.
const mostAtOnce = 50

func (w *world) repaired(r *runtime.RepairReport) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.plans); n > 0 && w.again { // the try before is no repair of its own
		w.plans = w.plans[:n-1]
	}
	w.again = r.Error != "" && !strings.HasPrefix(r.Plan, "audit") && !strings.Contains(r.Error, runtime.ErrRepairRefused.Error())
	w.reports = append(w.reports, r)
	if n := len(w.reports) - mostAtOnce; n >= 0 && w.reports[n].Began.Equal(r.Began) && w.quit != nil {
		w.breaks(fmt.Errorf("%d repairs without a pause, the last one %+v", mostAtOnce, *r))
		w.quit() // the bubble's clock does not advance while the fold spins
	}
	w.plans = append(w.plans, r.Plan)
	if w.measured && r.Error == "" {
		w.tally.plans[r.Plan]++
	}
}

// applied checks that the reported cursor never goes back within a run, and is committed.
func (w *world) applied(a runtime.Applied) {
	w.mu.Lock()
	defer w.mu.Unlock()
	was, first := w.told, !w.reported
	w.told, w.reported = a.Cursor, true
	switch {
	case a.Cursor.Revision() < was.Revision() && !w.anyRevision():
		w.breaks(fmt.Errorf("applied %v was reported after %v", a.Cursor, was))
	case a.Cursor != w.committed:
		w.breaks(fmt.Errorf("applied %v was reported, %v is committed", a.Cursor, w.committed))
	}
	if w.export && first && w.measured {
		w.exports.ask(w)
	}
}

// register adds the story's tables, with hooks that feed the domain.
func (w *world) register(b *runtime.Builder) (err error) {
	d := w.domain
	if w.story.tables != sessions {
		w.routes, err = ft.RegisterRoute(b, ft.WithRouteHooks(ft.RouteHookFuncs{
			Load: func(_ context.Context, rows ft.RouteRows) error { return load(d, rows) },
			Apply: func(_ context.Context, events []ft.RouteEvent) error {
				for i := range events {
					d.sees(events[i].Key.String(), events[i].Op, events[i].Reason, events[i].Rev.Seq())
				}
				return nil
			},
		}))
	}
	if err == nil && w.story.tables&sessions != 0 {
		_, err = ft.RegisterSession(b, ft.WithSessionHooks(ft.SessionHookFuncs{
			Load: func(_ context.Context, rows ft.SessionRows) error { return load(d, rows) },
			Apply: func(_ context.Context, events []ft.SessionEvent) error {
				for i := range events {
					d.sees(events[i].Key.String(), events[i].Op, events[i].Reason, events[i].Rev.Seq())
				}
				return nil
			},
		}))
	}
	return err
}

func (w *world) startFold(b kv.Bucket, top store.Store, o runtime.Options) (*face, error) {
	builder := runtime.NewBuilder(b, top, o)
	err := w.register(builder)
	if err != nil {
		return nil, err
	}
	at := top.Cursor()
	settled, _ := store.Meta(top, "settled") // Start reports a store that can't be read
	started := make(chan struct{})           // what runs meanwhile may want the fold before Start has returned
	var f *runtime.Fold
	var quitting sync.WaitGroup // a second Close would wait for the first one's lock, which stops the bubble's clock
	w.mu.Lock()
	w.exports.started, w.exports.fold = started, func() *runtime.Fold { return f }
	w.quit = sync.OnceFunc(func() {
		quitting.Go(func() {
			<-started
			if f != nil {
				_ = f.Close()
			}
		})
	})
	w.mu.Unlock()
	f, err = builder.Start(context.Background())
	close(started)
	if err != nil {
		w.exports.wait()
		return nil, errors.Join(err, top.Close())
	}
	w.mu.Lock()
	w.f = f
	w.breaks(w.checkResumed(at, len(settled) > 0))
	w.mu.Unlock()
	return &face{ended: f.Done(), err: f.Err, stop: func() error {
		w.exports.wait()
		quitting.Wait()
		return f.Close()
	}}, nil
}

func (w *world) startApplied(c runtime.WatchConfig) (*face, error) {
	rows, err := rowsOf(w.store)
	if err != nil {
		return nil, err
	}
	for key, row := range rows {
		w.domain.loaded(key, row.rev)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	var end error
	w.mu.Lock()
	w.quit = cancel
	w.mu.Unlock()
	go func() {
		defer close(ended)
		_, end = runtime.WatchApplied(ctx, c, func(u *kv.Update) (kv.Update, bool) { return *u, true },
			func(_ context.Context, updates []kv.Update) error {
				for i := range updates {
					w.domain.sees(updates[i].Key, updates[i].Op, updates[i].Reason, updates[i].Version.Seq())
				}
				return nil
			})
	}()
	return &face{ended: ended, err: func() error { return end }, stop: func() error {
		cancel()
		select {
		case <-ended:
		case <-time.After(time.Hour):
			return errors.New("it does not end")
		}
		return c.Store.Close()
	}}, nil
}

const (
	lookEvery = 5 * time.Second
	// looksAtRest is the number of consecutive checks that must find a fold idle. looksAtOdds replaces it if the log has lied, to
	// leave time for an audit.
	looksAtRest, looksAtOdds = 3, 6
	mostLooks                = 1200
)

// runOnce runs the fold until it is idle at the log's head, or stops.
func (w *world) runOnce() (rested bool, err error) {
	f, err := w.start()
	if err != nil {
		return false, err
	}
	looks, ended, most := 0, false, mostLooks
	live := w.story.tables != 0 && w.measured
	if live {
		most = looksToAgree
	}
	for n := 0; n < most && looks < w.looks() && !ended; n++ {
		synctest.Wait()
		select {
		case <-f.ended:
			ended = true
			continue
		default:
		}
		if live {
			w.checkLag()
		}
		looks++
		if !w.rests() || live && !w.agrees() {
			looks = 0
		}
		time.Sleep(lookEvery)
		synctest.Wait() // a poll of the same instant may meet the fault
	}
	if looks < w.looks() && !ended {
		err = fmt.Errorf("after %v the fold is at %v of %d, with plans %q and the difference %q", time.Duration(most)*lookEvery, w.store.Cursor(), w.head(), w.plans, w.lacks)
	}
	return w.leave(f, ended, err)
}

func (w *world) looks() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.bent {
		return looksAtOdds
	}
	return looksAtRest
}

// leave ends a run and checks what it left.
func (w *world) leave(f *face, ended bool, err error) (rested bool, _ error) {
	var end ending
	var endErr error
	if !ended {
		end, endErr = w.ending()
	}
	stopErr := f.stop()
	w.mu.Lock()
	broken := w.broken
	w.mu.Unlock()
	if err = errors.Join(err, endErr, stopErr, f.err(), broken); err != nil || ended {
		return false, err
	}
	return true, w.ends(end)
}

// rests reports whether the fold seems to have nothing more to do.
func (w *world) rests() bool {
	info := w.bounds()
	w.mu.Lock()
	armed, bent := w.armed, w.bent
	w.mu.Unlock()
	if armed != 0 || bent || w.store.Cursor().Revision() != info.Last {
		return armed == 0 && bent && w.log.OpenWatches() > 0
	}
	if pending, err := store.PendingAuditOf(w.store); err != nil || pending.Why != 0 && w.story.clearsAudit {
		return false
	}
	known, err := store.LogOf(w.store)
	return err == nil && known.CreatedUnixNano == info.Created.UnixNano()
}

// ending is the final state of an idle fold.
type ending struct {
	rows    map[string]row
	domain  map[string]uint64
	cursor  kv.Cursor
	pending kv.PendingAudit
	marks   []string
}

func (w *world) ending() (e ending, err error) {
	e, err = contents(w.store)
	w.mu.Lock()
	defer w.mu.Unlock()
	e.domain = maps.Clone(w.domain.rows)
	return e, err
}

// ends checks an idle fold: store and domain hold the expected rows, and the cursor is between the last revision in scope and the
// head. If the log has lied, an audit may be pending instead.
func (w *world) ends(e ending) error {
	w.pending = e.pending.Why
	expected := w.expected()
	if w.bent {
		unversioned(e.rows, expected)
	}
	diff := differ(e.rows, expected)
	if w.story.tables != 0 {
		w.pending &= kv.AuditListing
		diff = ""
		if w.measured {
			diff = w.disagreement(e)
		}
		maps.DeleteFunc(e.rows, func(key string, _ row) bool { return !w.story.hooked(key) })
	} else if diff != "" && e.pending.Why != 0 && (w.bent || w.atLog != nil && w.story.saidOnce) {
		w.tally.pending++
		return nil
	}
	if diff != "" {
		return fmt.Errorf("the fold diverged: %s", diff)
	}
	for key, row := range e.rows {
		if rev := e.domain[key]; rev != row.rev && !(w.bent && rev == 0) {
			return fmt.Errorf("hooks made %s %d, the fold has %v", key, rev, row)
		}
	}
	if len(e.domain) != len(e.rows) {
		return fmt.Errorf("hooks made %v, the fold has %v", e.domain, e.rows)
	}
	if at := e.cursor.Revision(); !w.bent && (at < w.scopeHead() || at > w.head()) {
		return fmt.Errorf("the cursor is %d, the last revision in scope %d of %d", at, w.scopeHead(), w.head())
	}
	return nil
}

// unversioned gives rows without a revision, which a lie of the log leaves, the one that their value should have.
func unversioned(rows, expected map[string]row) {
	for key, r := range rows {
		if t := expected[key]; r.rev == 0 && r.value == t.value {
			rows[key] = t
		}
	}
}

// scopeHead returns the log's last revision of a key in scope.
func (w *world) scopeHead() (rev uint64) {
	for _, u := range w.log.Retained() {
		if w.scope.Contains(u.Key) {
			rev = max(rev, u.Version.Seq())
		}
	}
	return rev
}
