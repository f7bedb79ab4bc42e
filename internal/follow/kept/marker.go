package kept

import (
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/runtime/kv"
)

// This file has the rules of markers. A log can't tell an eviction from an overwrite, but a node that keeps an evicted
// row can. Its marker tells a new store that there are rows to wait for, even if no node answers.

// Table is a table that keeps its evicted rows.
type Table struct {
	// Name is the name of the table's message.
	Name string
	// Pattern is its key pattern, and Prefix what all its keys begin with.
	Pattern, Prefix string
	// OutlivesTTLs is true if it also keeps a row after that row's own TTL. IsExpired is set by Expired.
	OutlivesTTLs, IsExpired bool
	// Owns reports whether a key is of this table.
	Owns func(key string) bool
	// Losses is for a new store.
	Losses Losses
}

// Expired returns the table as it stands for its expired rows. Those have markers of their own, which hold back only
// the nodes that would keep such rows.
func (t Table) Expired() Table {
	t.IsExpired = true
	return t
}

const expiredSuffix = " (expired)"

// MarkerName returns Marker.Table for the table's markers.
func (t Table) MarkerName() string {
	if t.IsExpired {
		return Shape(t.Pattern) + expiredSuffix
	}
	return Shape(t.Pattern)
}

// Marker says that a node keeps rows of a table which the log has evicted, or is about to evict.
type Marker struct {
	// Table is its MarkerName. Prefixes are those of the table's keys in the node's scope.
	Table    string   `json:"table"`
	Prefixes []string `json:"prefixes"`
	// Oldest is a revision at or below that of each such row. A store has the rows if it followed the log by then, or
	// has taken them from one that did.
	Oldest uint64 `json:"oldest,string"`
	// Before is Gaps.Before of the node. Only a node that began earlier can have older rows.
	Before uint64 `json:"before,string,omitempty"`
	// Despite is Markers.GivenUp if the node has rows that were given up, and can pass them on. Otherwise it is 0.
	Despite uint64 `json:"despite,string,omitempty"`
	// IsPending is true if it was read from a Pending.
	IsPending bool `json:"-"`
}

// Pending is a marker that a node leaves when it stops before the log evicts any of its rows. It has a form of its own,
// so that a release which would count it at once ignores it.
type Pending struct {
	// Due is the server time, in Unix nanoseconds, at which the first of those rows ends by its age. It is NeverDue
	// under only a size limit.
	Due    int64  `json:"due,string"`
	Marker Marker `json:"marker"`
}

// NeverDue is a value of Pending.Due.
const NeverDue = math.MaxInt64

// Bytes returns the marker as it is stored. due is Pending.Due, or 0 if it counts at once.
func (m Marker) Bytes(due int64) []byte {
	var record any = m
	if due != 0 {
		record = Pending{Due: due, Marker: m}
	}
	text, _ := json.Marshal(record) // none of its types can fail
	return text
}

// ParseMarker returns a stored marker, and whether it counts by a reading of its log. For any other text it returns the
// zero value.
func ParseMarker(text []byte, log kv.LogInfo) (m Marker, counts bool) {
	var p Pending
	if json.Unmarshal(text, &m) != nil || json.Unmarshal(text, &p) != nil {
		return Marker{}, false
	}
	if len(p.Marker.Prefixes) == 0 {
		return m, len(m.Prefixes) > 0
	}
	p.Marker.IsPending = true
	mayBePushedOut := p.Marker.Oldest < log.First && MayFill(log, 0, 0)
	return p.Marker, mayBePushedOut || cmp.Or(log.ServerTime, time.Now()).UnixNano() >= p.Due
}

// YieldsTo reports whether a running store with a narrower scope ends the marker of a stopped node. Nodes that share a
// table by their scopes mark their own rows. None of them could meet the wider marker for a new node of another scope,
// so one run of a job with the whole table would hold that up for good.
func (m Marker) YieldsTo(scope []string, missed Missed) bool {
	return m.IsPending && !m.IsWithin(scope) && len(Overlap(m.Prefixes, scope)) > 0 && m.IsMet(scope, missed)
}

// IsWithin reports whether a scope has all of the marker's keys.
func (m Marker) IsWithin(scope []string) bool { return coversAll(scope, m.Prefixes) }

// Markers is what the roster says about one log.
type Markers struct {
	All []Marker
	// GivenUp is the revision up to which an operator has given the rows up, or 0.
	GivenUp uint64
}

// Stands reports whether a marker is of rows that were not given up, or have come back since.
func (s Markers) Stands(m Marker) bool {
	return m.Oldest > s.GivenUp || (m.Despite != 0 && m.Despite == s.GivenUp)
}

// StandForEvicted reports whether any marker stands for rows that a limit has evicted.
func (s Markers) StandForEvicted() bool {
	return slices.ContainsFunc(s.All, func(m Marker) bool {
		return s.Stands(m) && !strings.HasSuffix(m.Table, expiredSuffix)
	})
}

// NextGivenUp returns the GivenUp that ends all markers, and covers the rows up to a revision.
func (s Markers) NextGivenUp(upTo uint64) uint64 {
	for _, m := range s.All { // a node that has missed updates may have named a revision beyond its rows
		upTo = max(upTo, m.Oldest, m.Despite+1)
	}
	return upTo
}

// Narrower has the lowest Marker.Oldest for each prefix of some markers.
type Narrower map[string]uint64

// Within returns the standing markers that are for only a part of some prefixes. A marker for all of them need not
// stand for the same rows. It would hold back nodes whose keys have no such row, and that no scoped peer can release.
func (s Markers) Within(t Table, prefixes []string) Narrower {
	found, name := Narrower{}, t.MarkerName()
	for _, m := range s.All {
		isNarrower := coversAll(prefixes, m.Prefixes) && !coversAll(m.Prefixes, prefixes)
		if isNarrower && m.Table == name && s.Stands(m) {
			for _, prefix := range m.Prefixes {
				found[prefix] = min(cmp.Or(found[prefix], m.Oldest), m.Oldest)
			}
		}
	}
	return found
}

// StandFor reports whether one of the markers stands for a row.
func (n Narrower) StandFor(key string, revision uint64) bool {
	for end := len(key); end > 0 && len(n) > 0; end-- {
		if oldest, found := n[key[:end]]; found && oldest <= revision {
			return true
		}
	}
	return false
}

func coversAll(prefixes, others []string) bool {
	return !slices.ContainsFunc(others, func(other string) bool { return !covers(prefixes, other) })
}

// Standing returns the markers of a table that concern some prefixes.
func (s Markers) Standing(t Table, prefixes []string) (found []Marker) {
	for _, m := range s.All {
		if m.Table == t.MarkerName() && s.Stands(m) && len(Overlap(m.Prefixes, prefixes)) > 0 {
			found = append(found, m)
		}
	}
	return found
}

// Lacked returns the first table whose rows a store must wait for, or false if there is none.
func (s Markers) Lacked(tables []Table, scope []string, missed Missed) (Table, bool) {
	for _, t := range tables {
		for _, m := range s.Standing(t, scope) {
			if !m.IsMet(scope, missed) {
				return t, true
			}
		}
	}
	return Table{}, false
}

// IsMet reports whether a store has the marker's rows, as far as they are in its scope. Its later losses don't count:
// often a whole fleet has one, and its rollout must still finish.
func (m Marker) IsMet(scope []string, missed Missed) bool {
	beganTooLate := func(prefix string) bool { return missed.Over(prefix).Before >= m.Oldest }
	return !slices.ContainsFunc(Overlap(m.Prefixes, scope), beganTooLate)
}

// MayBeEndedBy reports whether a store would have each row that the marker stands for.
func (m Marker) MayBeEndedBy(scope []string, missed Missed) bool {
	return m.IsWithin(scope) && missed.UpTo(m.Prefixes) < m.Oldest
}

// Unmarked returns the prefixes of a table in a store's scope for which no marker says as much as the store could.
// The store disregards its rows up to the revision ignored.
func (s Markers) Unmarked(t Table, scope []string, missed Missed, ignored uint64) []string {
	standing := s.Standing(t, scope)
	return slices.DeleteFunc(Overlap(scope, []string{t.Prefix}), func(prefix string) bool {
		before := max(missed.Over(prefix).Before, ignored)
		return slices.ContainsFunc(standing, func(m Marker) bool {
			return covers(m.Prefixes, prefix) && min(m.Before, m.Oldest-1) <= before
		})
	})
}

// NewMarker returns the marker of a store whose oldest row under some prefixes has a revision. The store itself meets
// it, and so does each store that takes its rows.
func NewMarker(t Table, prefixes []string, oldest uint64, missed Missed) Marker {
	m := Marker{Table: t.MarkerName(), Prefixes: prefixes}
	for _, prefix := range prefixes {
		m.Before = max(m.Before, missed.Over(prefix).Before)
	}
	m.Oldest = max(oldest, m.Before+1)
	return m
}

const (
	// A row is at risk for the last tenth of the max age, but for no more than longestLead.
	leadShare, longestLead = 10, time.Minute
	// Under a size limit, the oldest quarter of the revisions is at risk once the log is three quarters full.
	oldestShare, nearlyFull = 4, 0.75
)

// RiskBegins returns the server time from which a value that was written at a time is at risk of its max age. It
// returns false if the log has none.
func RiskBegins(written int64, log kv.LogInfo) (time.Time, bool) {
	maxAge := log.Retention.MaxAge
	return time.Unix(0, written).Add(maxAge - min(maxAge/leadShare, longestLead)), maxAge > 0
}

// ExpiryRiskBegins returns the server time, in Unix nanoseconds, from which a value's own TTL is about to end.
func ExpiryRiskBegins(written int64, ttl time.Duration) int64 {
	return written + int64(ttl-min(ttl/leadShare, longestLead))
}

// AtRisk reports whether the log may have evicted a value at the server time now, or may soon. A marker is written that
// early, since all nodes may stop right after the eviction. It does no harm while the log still has the value.
func AtRisk(revision uint64, written int64, log kv.LogInfo, now time.Time) bool {
	begins, ages := RiskBegins(written, log)
	isAmongOldest := revision <= log.First+(log.Last-min(log.First, log.Last))/oldestShare
	return (ages && !now.Before(begins)) || (isAmongOldest && MayFill(log, 0, 0))
}

// MayFill reports whether a log with a size limit is nearly full after some more messages with some bytes.
func MayFill(log kv.LogInfo, messages, bytes uint64) bool {
	if !eviction.Of(log.Retention).BySize() {
		return false
	}
	isNearly := func(used, limit uint64) bool { return limit > 0 && float64(used) >= nearlyFull*float64(limit) }
	isUnknown := log.MaxBytes == 0 && log.MaxMessages == 0
	return isUnknown || isNearly(log.Bytes+bytes, log.MaxBytes) || isNearly(log.Messages+messages, log.MaxMessages)
}
