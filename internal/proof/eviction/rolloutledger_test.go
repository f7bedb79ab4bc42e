package eviction

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

// rowTTL is that of the rows which have one.
const rowTTL = 20 * time.Second

// ledger is the outside model of TestRollouts: every write that the bucket has stored. The stream republishes them, so
// the ledger also knows those whose outcome the writer never learned.
type ledger struct {
	// keys are all that a plot may write, apart from the fillers.
	keys []string
	// versions has each key's writes, oldest first.
	versions map[string][]*version
	// last is the bucket's last revision, and evictedUpTo the one before its first.
	last, evictedUpTo uint64
}

// version is a state of a key.
type version struct {
	key string
	// revision is 0 for the state before the first write.
	revision uint64
	// stamp names the value. It is empty if the key has no row.
	stamp   string
	written time.Time
	hasTTL  bool
	// evicted is when the test saw that the bucket had lost the write while it was the key's last, or zero.
	evicted time.Time
	// marked means that a node has served the evicted row, and has had the time and the link to write its marker.
	marked bool
}

func (v *version) String() string {
	text := fmt.Sprintf("%s of revision %d", describe(v.stamp), v.revision)
	if !v.evicted.IsZero() {
		text += ", which is evicted"
	}
	return text
}

func describe(stamp string) string {
	if stamp == "" {
		return "no row"
	}
	return "the value " + stamp
}

// expiredFor reports whether the version's TTL ended at least that long ago.
func (v *version) expiredFor(d time.Duration) bool {
	return v.hasTTL && time.Since(v.written) >= rowTTL+d
}

// mayBeAbsent reports whether the key can lack a row at this version.
func (v *version) mayBeAbsent() bool { return v.stamp == "" || v.expiredFor(-time.Second) }

// The keys of each area. Cold ones are written once, and warm ones so rarely that the bucket evicts many of them.
var (
	coldIDs  = []string{"cold0", "cold1", "cold2"}
	warmIDs  = []string{"warm0", "warm1", "warm2", "warm3", "warm4", "warm5"}
	hotID    = "hot"
	expiryID = "ttl"
)

func newLedger() *ledger {
	l := &ledger{versions: map[string][]*version{}}
	for _, area := range allAreas {
		for _, ids := range [][]string{coldIDs, warmIDs, {hotID, expiryID}} {
			for _, id := range ids {
				l.keys = append(l.keys, area+id)
				l.versions[area+id] = []*version{{key: area + id}}
			}
		}
	}
	return l
}

func areaOf(key string) string { return key[:strings.LastIndex(key, ".")+1] }

// record adds a message that the stream has republished. It returns nil unless that changes a row.
func (l *ledger) record(m *nats.Msg) *version {
	v := &version{
		key:      strings.TrimPrefix(m.Subject, storedSubject),
		revision: testkit.Value(strconv.ParseUint(m.Header.Get(nats.JSSequence), 10, 64)),
		written:  testkit.Value(time.Parse(time.RFC3339Nano, m.Header.Get(nats.JSTimeStamp))),
		hasTTL:   m.Header.Get("Nats-TTL") != "",
	}
	l.last = v.revision
	isExpiryMarker := m.Header.Get("Nats-Marker-Reason") != ""
	if isExpiryMarker || l.versions[v.key] == nil {
		return nil
	}

	if len(m.Data) > 0 {
		var row struct{ Stamp string }
		testkit.Check(json.Unmarshal(m.Data, &row))
		v.stamp = row.Stamp
	}
	l.versions[v.key] = append(l.versions[v.key], v)
	return v
}

// noteEvictions takes the bucket's first revision.
func (l *ledger) noteEvictions(first uint64) {
	l.evictedUpTo = max(first, 1) - 1
	for _, key := range l.keys {
		v := l.latest(key)
		isGone := v.revision > 0 && v.revision < first
		if isGone && !v.hasTTL && v.evicted.IsZero() {
			v.evicted = time.Now()
		}
	}
}

func (l *ledger) latest(key string) *version { return l.versions[key][len(l.versions[key])-1] }

// since returns the version that a key had at a revision, and all later ones.
func (l *ledger) since(key string, revision uint64) []*version {
	all := l.versions[key]
	i := len(all) - 1
	for all[i].revision > revision {
		i--
	}
	return all[i:]
}

// find returns the version with that stamp, or nil.
func (l *ledger) find(key, stamp string) *version {
	for _, v := range l.versions[key] {
		if v.stamp == stamp {
			return v
		}
	}
	return nil
}

// marked returns the rows of an area for which there must be a marker now.
func (l *ledger) marked(area string) (rows []*version) {
	for _, key := range l.keys {
		if v := l.latest(key); v.marked && areaOf(key) == area {
			rows = append(rows, v)
		}
	}
	return rows
}
