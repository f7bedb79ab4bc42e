package kept

import (
	"testing"
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

var (
	users  = Table{Pattern: "user.{region}.{id}", Prefix: "user."}
	orders = Table{Pattern: "order.{id}", Prefix: "order."}

	inEU, inUS = []string{"user.eu."}, []string{"user.us."}
	allUsers   = []string{"user."}

	bySize = kv.Retention{EvictsByLimit: true}
)

func userMarker(prefixes []string, oldest, before uint64) Marker {
	return Marker{Table: "user.*.*", Prefixes: prefixes, Oldest: oldest, Before: before}
}

// filledInEU is a new store that has the rows under one prefix only.
func filledInEU() Missed { return AtFirstLoad(20).Filled(allKeys, inEU, Missed{}, 20) }

func TestMarkerIsMetOrEnded(t *testing.T) {
	for name, c := range map[string]struct {
		marked, scope []string
		missed        Missed
		isMet, mayEnd bool
	}{
		"a complete store":             {allUsers, allKeys, Missed{}, true, true},
		"began just in time":           {allUsers, allKeys, AtFirstLoad(9), true, true},
		"began too late":               {allUsers, allKeys, AtFirstLoad(10), false, false},
		"a loss before the oldest row": {allUsers, allKeys, missing(Range{3, 9}), true, true},
		"a later loss":                 {allUsers, allKeys, missing(Range{30, 40}), true, false},
		"filled by a doubtful peer": {
			allUsers, allKeys, AtFirstLoad(50).Filled(allKeys, allKeys, missing(Range{5, 40}), 50), true, false,
		},
		"filled under its prefix":     {inEU, allKeys, filledInEU(), true, true},
		"filled under a part of it":   {allUsers, allKeys, filledInEU(), false, false},
		"filled in a narrower scope":  {allUsers, inEU, filledInEU(), true, false},
		"complete in a smaller scope": {allUsers, inEU, Missed{}, true, false},
		"another scope":               {inUS, inEU, AtFirstLoad(20), true, false},
	} {
		m := userMarker(c.marked, 10, 0)
		checkEqual(t, name+": IsMet", m.IsMet(c.scope, c.missed), c.isMet)
		checkEqual(t, name+": MayBeEndedBy", m.MayBeEndedBy(c.scope, c.missed), c.mayEnd)
	}
}

func TestLacked(t *testing.T) {
	renamed := Table{Pattern: "user.{site}.{name}", Prefix: "user."}
	for name, c := range map[string]struct {
		tables  []Table
		scope   []string
		missed  Missed
		givenUp uint64
		want    string
	}{
		"a new store":           {[]Table{orders, users}, allKeys, AtFirstLoad(20), 0, users.Pattern},
		"renamed variables":     {[]Table{renamed}, allKeys, AtFirstLoad(20), 0, renamed.Pattern},
		"only another table":    {[]Table{orders}, allKeys, AtFirstLoad(20), 0, ""},
		"another scope":         {[]Table{users}, []string{"user.asia."}, AtFirstLoad(20), 0, ""},
		"one of two met":        {[]Table{users}, allKeys, filledInEU(), 0, users.Pattern},
		"both met":              {[]Table{users}, allKeys, AtFirstLoad(9), 0, ""},
		"given up":              {[]Table{users}, allKeys, AtFirstLoad(20), 12, ""},
		"marked after given up": {[]Table{users}, allKeys, AtFirstLoad(20), 11, users.Pattern},
	} {
		markers := Markers{All: []Marker{userMarker(inEU, 10, 0), userMarker(inUS, 12, 0)}, GivenUp: c.givenUp}
		table, lacks := markers.Lacked(c.tables, c.scope, c.missed)
		if table.Pattern != c.want || lacks != (c.want != "") {
			t.Errorf("%s: got %q and %t, want %q", name, table.Pattern, lacks, c.want)
		}
	}
}

func TestUnmarked(t *testing.T) {
	both := []string{"user.eu.", "user.us."}
	for name, c := range map[string]struct {
		marker  Marker
		givenUp uint64
		scope   []string
		missed  Missed
		want    []string
	}{
		"another table's marker":       {Marker{"order.*", allKeys, 10, 0, 0, false}, 0, allKeys, Missed{}, allUsers},
		"a scope without the table":    {Marker{}, 0, []string{"order."}, Missed{}, nil},
		"marked":                       {userMarker(allUsers, 10, 0), 0, both, Missed{}, nil},
		"marked in part of the scope":  {userMarker(inEU, 10, 0), 0, both, Missed{}, inUS},
		"marked in part of a prefix":   {userMarker(inEU, 10, 0), 0, allKeys, Missed{}, allUsers},
		"by a node that began with it": {userMarker(allUsers, 10, 5), 0, allKeys, AtFirstLoad(5), nil},
		"by a node that began later":   {userMarker(allUsers, 10, 5), 0, allKeys, AtFirstLoad(4), allUsers},
		"older rows were given up":     {userMarker(allUsers, 10, 5), 5, allKeys, Missed{}, nil},
		"the marker was given up":      {userMarker(allUsers, 10, 0), 10, allKeys, Missed{}, allUsers},
	} {
		got := Markers{All: []Marker{c.marker}, GivenUp: c.givenUp}.Unmarked(users, c.scope, c.missed, c.givenUp)
		checkEqual(t, name, append([]string(nil), got...), c.want)
	}
}

func TestNewMarkerIsMetByItsStoreAndThoseThatItFills(t *testing.T) {
	for name, c := range map[string]struct {
		oldest uint64
		missed Missed
		want   Marker
	}{
		"a complete store":           {10, Missed{}, userMarker(allUsers, 10, 0)},
		"an imported row":            {0, Missed{}, userMarker(allUsers, 1, 0)},
		"a row from after its start": {10, AtFirstLoad(5), userMarker(allUsers, 10, 5)},
		"a row from before":          {3, AtFirstLoad(5), userMarker(allUsers, 6, 5)},
	} {
		m := NewMarker(users, allUsers, c.oldest, c.missed)
		checkEqual(t, name, m, c.want)

		fresh := AtFirstLoad(30)
		checkEqual(t, name+": met by itself", m.IsMet(allKeys, c.missed), true)
		checkEqual(t, name+": met by a new store", m.IsMet(allKeys, fresh), false)
		checkEqual(t, name+": met after a pass", m.IsMet(allKeys, fresh.Filled(allKeys, allKeys, c.missed, 30)), true)
		checkEqual(t, name+": left unmarked", len(Markers{All: []Marker{m}}.Unmarked(users, allKeys, c.missed, 0)), 0)
	}

	both := []string{"user.us.", "user.eu."}
	checkEqual(t, "prefixes that differ", NewMarker(users, both, 3, filledInEU()), userMarker(both, 21, 20))
}

func TestAtRisk(t *testing.T) {
	aging := func(maxAge time.Duration) kv.LogInfo {
		return kv.LogInfo{First: 100, Last: 200, Retention: kv.Retention{MaxAge: maxAge}}
	}
	holding := func(bytes uint64) kv.LogInfo {
		return kv.LogInfo{First: 100, Last: 200, Bytes: bytes, MaxBytes: 100, Retention: bySize}
	}
	written := time.Unix(1000, 0)
	for name, c := range map[string]struct {
		log      kv.LogInfo
		revision uint64
		age      time.Duration
		want     bool
	}{
		"no limit":                {aging(0), 100, time.Hour, false},
		"before the last tenth":   {aging(10 * time.Second), 100, 9*time.Second - 1, false},
		"the last tenth":          {aging(10 * time.Second), 200, 9 * time.Second, true},
		"before the last minute":  {aging(time.Hour), 100, 59*time.Minute - 1, false},
		"the last minute":         {aging(time.Hour), 200, 59 * time.Minute, true},
		"a log with room":         {holding(74), 100, time.Hour, false},
		"the oldest quarter":      {holding(75), 125, 0, true},
		"after the first quarter": {holding(75), 126, time.Hour, false},
	} {
		checkEqual(t, name, AtRisk(c.revision, written.UnixNano(), c.log, written.Add(c.age)), c.want)
	}
}

func TestMayFill(t *testing.T) {
	bytesOnly := kv.LogInfo{Retention: bySize, Messages: 50, Bytes: 50, MaxBytes: 100}
	messagesOnly := kv.LogInfo{Retention: bySize, Messages: 50, Bytes: 50, MaxMessages: 100}
	for name, c := range map[string]struct {
		log             kv.LogInfo
		messages, bytes uint64
		want            bool
	}{
		"a limit that refuses writes": {kv.LogInfo{Bytes: 100, MaxBytes: 100}, 0, 0, false},
		"an unknown limit":            {kv.LogInfo{Retention: bySize}, 0, 0, true},
		"room for the bytes":          {bytesOnly, 1000, 24, false},
		"too many bytes":              {bytesOnly, 0, 25, true},
		"room for the messages":       {messagesOnly, 24, 1000, false},
		"too many messages":           {messagesOnly, 25, 0, true},
	} {
		checkEqual(t, name, MayFill(c.log, c.messages, c.bytes), c.want)
	}
}
