package week

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold"
)

// These are the pauses between two beats of traffic.
const (
	busy = 500 * time.Millisecond
	calm = 3 * time.Second
)

// These are the groups of rows.
const (
	hot     = "hot"     // two keys that are overwritten in turn
	warm    = "warm"    // keys that are put and deleted in turn
	quiet   = "quiet"   // rows that are written at the start, and later incremented one by one
	fresh   = "fresh"   // rows that are written once
	token   = "token"   // the same with a TTL
	foreign = "foreign" // a busy key outside the scope
)

var scopedGroups = []string{hot, warm, quiet, fresh, token}

const (
	quietRows = 120
	warmRows  = 5
	// shortTTL can begin and end within an absence. A row with longTTL outlives one.
	shortTTL = 2 * time.Second
	longTTL  = 10 * time.Second
)

// work runs the traffic for a time.
func (f *fleet) work(d, pause time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); pass(pause) {
		f.beat()
	}
}

// workUntil runs the traffic until done is closed.
func (f *fleet) workUntil(done <-chan struct{}) {
	tick := time.NewTicker(busy)
	defer tick.Stop()
	for {
		f.beat()
		select {
		case <-done:
			return
		case <-tick.C:
		}
	}
}

// workAbsence runs the traffic for an absence. Without overwrites in it, a node would find no revision missing.
func (f *fleet) workAbsence() {
	before := f.overwrites
	f.work(absence, busy)
	if got := f.overwrites - before; got < 4 {
		f.fault("the absence has %d writes of the two hot keys, want at least 4", got)
	}
}

// beat makes one of three sorts of writes, so an absence has each. It ends with a hot key, since a node that stops then
// can't find the message at its cursor again.
func (f *fleet) beat() {
	f.beats++
	value, round := f.beats, f.beats/3
	switch {
	case f.onlyHot:
	case f.beats%3 == 0:
		f.changeWarm(round, value)
	case f.beats%3 == 1:
		f.addRow(round, value)
	default:
		f.increment()
	}

	if f.scoped {
		f.put(key{foreign, 0}, value, 0, 0)
	}
	f.put(key{hot, f.beats % 2}, value, 0, 0)
	f.overwrites++
}

// changeWarm puts one row, and deletes an older one. Some of the puts give a permanent row a TTL.
func (f *fleet) changeWarm(round, value int) {
	f.put(key{warm, round % warmRows}, value, 0, 0)
	older := key{warm, (round + warmRows - 2) % warmRows}
	// While every node is away, an expiry would be a real loss for a table that keeps its rows.
	isLoss := f.keepsRows() && len(f.running()) == 0
	if f.usesTTLs && round%2 == 0 && !isLoss {
		f.put(older, value, 0, shortTTL)
		return
	}

	ctx, cancel := f.bounded()
	defer cancel()
	f.must("Delete of "+older.String(), f.writer.delete(ctx, older))
	f.record(older, absent, 0)
}

func (f *fleet) addRow(round, value int) {
	padding := 0
	if f.fills {
		padding = maxBytes / 16
	}
	f.put(key{fresh, round}, value, padding, 0)
	if f.usesTTLs {
		f.put(key{token, round}, value, 0, longTTL)
	}
}

// increment has the next running node add 1 to the next quiet row.
func (f *fleet) increment() {
	nodes := f.running()
	if len(nodes) == 0 {
		return
	}
	f.increments++
	n, k := nodes[f.increments%len(nodes)], key{quiet, f.increments % (quietRows - 1)} // the last is missEviction's

	ctx, cancel := f.bounded()
	defer cancel()
	want := f.model.allowed(k)
	was, err := n.db.Tables.increment(ctx, k)
	isRefused := errors.Is(err, fold.ErrNotWritten)
	switch {
	case isRefused && f.mustDoubt && strings.Contains(err.Error(), "may have missed"):
		return
	case isRefused:
		f.fault("Mutate of %v on %s: got %v, want no error", k, n.name, err)
		return
	}
	f.must("Mutate of "+k.String()+" on "+n.name, err)
	if !slices.Contains(want, was) {
		f.fault("Mutate of %v on %s began at %d, want one of %v", k, n.name, was, want)
	}
	f.record(k, was+1, 0)
}

func (f *fleet) put(k key, value, padding int, ttl time.Duration) {
	ctx, cancel := f.bounded()
	defer cancel()
	f.must("Put of "+k.String(), f.writer.put(ctx, k, value, padding, ttl))
	f.record(k, value, ttl)
}

// record adds a write to the model, with the life that the manual gives the row.
func (f *fleet) record(k key, value int, ttl time.Duration) {
	life := ttl
	switch {
	case k.group == foreign:
		return
	case f.table == notes:
		life = 0
	case f.table == sessions && ttl == 0 && f.hasMaxAge():
		life = maxAge
	}
	f.model.set(k, value, life)
	f.unseen[k] = len(f.running()) == 0
}
