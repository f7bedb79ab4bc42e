package heal

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

// This file stores the markers of package kept in the roster's bucket, under keys that every release skips there:
//
//	_fold.kept.LOG.TABLE.pSTART.PREFIXES   a kept.Marker in JSON
//	_fold.kept.LOG.given-up                kept.Markers.GivenUp in decimal
//
// LOG is the log's creation time. TABLE and PREFIXES are hashes. START is what the prefixes begin with, in hex, so that
// a node reads only the markers that may concern it, even if each tenant has a scope of its own.

const (
	givenUpKey = "given-up"
	// startBytes limits START.
	startBytes = 48
)

func markerPrefix(log int64) string { return fmt.Sprintf("_fold.kept.%d.", log) }

func tableToken(shape string) string { return fmt.Sprintf("%.6x", sha256.Sum256([]byte(shape))) }

func markerKey(log int64, m kept.Marker) string {
	start := commonPrefix(m.Prefixes)
	prefixes := sha256.Sum256([]byte(strings.Join(m.Prefixes, ",")))
	start = start[:min(len(start), startBytes)]
	return fmt.Sprintf("%s%s.p%x.%.6x", markerPrefix(log), tableToken(m.Table), start, prefixes)
}

// markerMayConcern reports whether the marker with a key, without its markerPrefix, may be of a table and a scope.
func markerMayConcern(key string, tables []kept.Table, scope []string) bool {
	tokens := strings.Split(key, ".")
	if len(tokens) != 3 {
		return false
	}
	start, err := hex.DecodeString(strings.TrimPrefix(tokens[1], "p"))
	isOfTable := func(t kept.Table) bool { return tableToken(kept.Shape(t.Pattern)) == tokens[0] }
	return err == nil && slices.ContainsFunc(tables, isOfTable) && len(kept.Overlap(scope, []string{string(start)})) > 0
}

// roster is the markers of one log, as they were read.
type roster struct {
	kept.Markers
	log int64
	// set is nil if there is no roster, or the user may not use it. isDenied tells which.
	set      *side.Set
	isDenied bool
	records  map[string]side.Record
}

// readRoster reads the markers whose keys are wanted. It fails only if the roster may exist, and does not answer.
func readRoster(ctx context.Context, js jetstream.JetStream, log kv.LogInfo, wanted func(string) bool) (roster, error) {
	r := roster{log: transport.End(log).Log, records: map[string]side.Record{}}
	prefix := markerPrefix(r.log)
	isWanted := func(key string) bool { return key == prefix+givenUpKey || wanted(strings.TrimPrefix(key, prefix)) }

	var records []side.Record
	var err error
	set := side.Of(js, log.Bucket, natsperm.Request)
	if log.Mirror {
		set, err = set.OfOrigin(ctx)
	}
	if err == nil {
		records, err = set.Records(ctx, side.Roster, prefix, isWanted)
	}

	// Under a prefix, nobody answers if the account does not import the request, or the site is cut off.
	isElsewhere := log.Mirror || jsapi.Prefix(js) != jetstream.DefaultAPIPrefix
	r.isDenied = errors.Is(err, nats.ErrPermissionViolation) || (isElsewhere && errors.Is(err, nats.ErrNoResponders))
	switch {
	case r.isDenied, errors.Is(err, kv.ErrBucketNotFound), errors.Is(err, side.ErrForeign):
		return r, nil
	case err != nil:
		return r, err
	}

	r.set = set
	for _, record := range records {
		r.records[record.Key] = record
		var m kept.Marker
		if record.Key == prefix+givenUpKey {
			r.GivenUp, _ = strconv.ParseUint(string(record.Value), 10, 64) // another value gives nothing up
		} else if json.Unmarshal(record.Value, &m) == nil && len(m.Prefixes) > 0 {
			r.All = append(r.All, m)
		}
	}
	return r, nil
}

// readMarkers is readRoster for the markers that concern the node.
func (n *node) readMarkers(ctx context.Context, log kv.LogInfo) (roster, error) {
	if !n.Joins { // its user need not have the role node
		natsperm.Expect(n.JS.Conn(), side.Roster.Stream(n.Bucket), "."+side.Roster.Bucket(n.Bucket)+".")
	}
	scope := kept.PrefixesOf(n.f.Scope())
	return readRoster(ctx, n.JS, log, func(key string) bool { return markerMayConcern(key, n.f.KeptTables(), scope) })
}

// put writes a key, unless that has changed since it was read.
func (r roster) put(ctx context.Context, key string, value []byte) error {
	return r.set.PutRecord(ctx, side.Roster, side.Record{Key: key, Value: value, Revision: r.records[key].Revision})
}

func (r roster) write(ctx context.Context, m kept.Marker) error {
	text, _ := json.Marshal(m) // none of its types can fail
	return r.put(ctx, markerKey(r.log, m), text)
}

func (r roster) remove(ctx context.Context, m kept.Marker) error {
	record, found := r.records[markerKey(r.log, m)]
	if !found {
		return nil
	}
	return r.set.RemoveRecord(ctx, side.Roster, record)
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
	if err == nil && r.isDenied {
		err = fmt.Errorf("read bucket %q: %w", side.Roster.Bucket(log.Bucket), nats.ErrPermissionViolation)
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

// GiveUp lets new nodes start without the evicted rows up to a revision. m must have a table.
func (m Marked) GiveUp(ctx context.Context, upTo uint64) error {
	r := m.roster
	return r.put(ctx, markerPrefix(r.log)+givenUpKey, strconv.AppendUint(nil, r.NextGivenUp(upTo), 10))
}
