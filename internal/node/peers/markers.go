package peers

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// This file stores the markers of package kept in the roster's bucket.

// roster is the markers of one log, as they were read.
type roster struct {
	kept.Markers
	// pending has the markers that don't count yet.
	pending []kept.Marker
	log     int64
	sidebucket.RosterRead
}

// readRoster reads the markers whose keys are wanted. It fails only if the roster may exist, and does not answer.
func readRoster(ctx context.Context, js jetstream.JetStream, log kv.LogInfo, wanted func(string) bool) (roster, error) {
	r := roster{log: transport.End(log).Log}
	var err error
	prefix := kept.MarkerPrefix(r.log)
	r.RosterRead, err = sidebucket.Of(js, log.Bucket, natsperm.Request).ReadRoster(ctx, log, prefix, kept.OrGivenUp(wanted))
	r.Markers, r.pending = kept.ParseMarkers(r.Values(), log)
	return r, err
}

// readMarkers is readRoster for the markers that concern the node.
func (n *node) readMarkers(ctx context.Context, log kv.LogInfo) (roster, error) {
	scope, tables := kept.PrefixesOf(n.f.Scope()), n.markedTables()
	return n.readSomeMarkers(ctx, log, func(key string) bool { return kept.MarkerMayConcern(key, tables, scope) })
}

func (n *node) readSomeMarkers(ctx context.Context, log kv.LogInfo, wanted func(string) bool) (roster, error) {
	if !n.Joins { // its user need not have the role node
		natsperm.Expect(n.JS.Conn(), sidebucket.Roster.Stream(n.Bucket), "."+sidebucket.Roster.Bucket(n.Bucket)+".")
	}
	return readRoster(ctx, n.JS, log, wanted)
}

// setAside makes some of the markers that count pending again.
func (r *roster) setAside(selects func(kept.Marker) bool) {
	all := r.All
	r.All = nil
	for _, m := range all {
		if selects(m) {
			r.pending = append(r.pending, m)
		} else {
			r.All = append(r.All, m)
		}
	}
}

// put writes a key, unless that has changed since it was read.
func (r roster) put(ctx context.Context, key string, value []byte) error {
	return r.Set.PutRecord(ctx, sidebucket.Roster, sidebucket.Record{Key: key, Value: value, Revision: r.Records[key].Revision})
}

// write stores a marker. due is kept.Pending.Due, or 0 if it counts at once.
func (r roster) write(ctx context.Context, m kept.Marker, due int64) error {
	key := kept.MarkerKey(r.log, m)
	err := r.put(ctx, key, m.Bytes(due))
	if err == nil {
		delete(r.Records, key) // remove must leave it alone
	}
	return err
}

func (r roster) remove(ctx context.Context, m kept.Marker) error {
	record, found := r.Records[kept.MarkerKey(r.log, m)]
	if !found {
		return nil
	}
	return r.Set.RemoveRecord(ctx, sidebucket.Roster, record)
}

// Marked is what the roster says about the rows that a bucket has evicted.
type Marked struct {
	// Tables has the key patterns of the tables that new nodes wait for, with * for each variable.
	Tables []string
	roster roster
}

// ReadMarked reads all markers of a log. A missing roster has none.
func ReadMarked(ctx context.Context, js jetstream.JetStream, log kv.LogInfo) (Marked, error) {
	r, err := readRoster(ctx, js, log, func(string) bool { return true })
	if err == nil && r.IsDenied {
		err = fmt.Errorf("read bucket %q: %w", sidebucket.Roster.Bucket(log.Bucket), nats.ErrPermissionViolation)
	}

	marked := Marked{roster: r}
	for _, m := range r.All {
		if r.Stands(m) && !slices.Contains(marked.Tables, m.Table) {
			marked.Tables = append(marked.Tables, m.Table)
		}
	}
	slices.Sort(marked.Tables)
	return marked, err
}

// GiveUp lets new nodes start without the evicted rows up to a revision, and ends the running nodes' reports of them.
func (m Marked) GiveUp(ctx context.Context, upTo uint64) error {
	r := m.roster
	if r.Set == nil {
		return errNoRoster
	}
	if r.IsMissing {
		if _, err := r.Set.Ensure(ctx, sidebucket.Roster); err != nil {
			return err
		}
	}
	return r.put(ctx, kept.MarkerPrefix(r.log)+kept.GivenUpKey, strconv.AppendUint(nil, r.NextGivenUp(upTo), 10))
}
