package heal

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/gate"
	"github.com/typedfold/fold/internal/fold/shares"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
)

func TestFormatOfExports(t *testing.T) {
	_, e := newExporter(t)
	scoped, err := NewArtifacts(e.Config, nil, testkit.Value(kv.Prefixes("w.", "n.")))
	testkit.Must(t, err)

	for _, c := range []struct{ format, got, want string }{
		{"the key of a bucket's artifacts", e.own.key, "edge"},
		{"the key of a scope's artifacts", scoped.own.key, "edge-fa8ad764b24d"},
		{"an export lease's key", leaseKey(e.own), "export.edge"},
		{"a request to any exporter", e.subject(e.own, 17, anyPeer), "_FOLD.edge.export.edge_17_any"},
		{"a request to a busy exporter", e.subject(e.own, 17, busyPeer), "_FOLD.edge.export.edge_17_busy"},
		{"a request to a group of exporters", e.subject(e.own, 17, group(42)), "_FOLD.edge.export.edge_17_42"},
		{"an exporter's reply subject", natsperm.ExportReply("edge"), "_FOLD.edge.exporting."},
		{"a request that names no artifact", noArtifact, "-"},
		{"a failing exporter's reply", failingText, "failing"},
		{"the header with a node's place", placeHeader, "Fold-Artifacts"},
		{"a place", e.place(), "nats"},
		{"the header with the tables that an asker keeps", keepsHeader, "Fold-Keeps"},
		{"the groups that answer questions", rowsOfComplete + " " + rowsOfAny + " " + rowsOfScopes,
			"rows-0 rows-any rows-scoped"},
		{"the headers of an answer's parts", senderHeader + " " + lastHeader, "Fold-Sender Fold-Last"},
		{"the header with a part's number", partHeader, "Fold-Part"},
		{"the groups for offers and pages", offersGroup + " " + pagesGroup, "offers pages-"},
		{"the header with an asker's log, and a keeper's reply", logHeader + " " + keepsEvicted, "Fold-Log kept"},
		{"the question for survivors", natsperm.SurvivorAsk("edge"), "_FOLD.edge.holders"},
		{"a survivor's reply subject", natsperm.SurvivorReply("edge"), "_FOLD.edge.holding."},
	} {
		testkit.Released(t, c.format, c.got, c.want)
	}
}

func TestFormatOfProgress(t *testing.T) {
	ctx, e := newExporter(t)
	scope := testkit.Value(kv.ParseScope("a.,b."))
	progress := shares.Progress{Format: shares.ProgressFormat, From: 1, To: 2, Issued: 3}
	progress.Vouched.Region = shares.Region{}.With(scope)
	progress.Sources = []shares.Entry{
		{Node: "n1", Scope: shares.ScopeText{Scope: scope}, Applied: 4, Begun: true, Done: true, DoneAt: 5},
		{Node: "n2", Applied: 6},
		{Node: "n3", Applied: 7, Incomplete: true, BegunAt: 8, DoneFirst: 1, DoneTime: 9, KeptUntil: 10},
	}
	const want = `{"format":1,"from_log":"1","to_log":"2","issued":"3","vouched":"a.,b.","sources":[` +
		`{"node":"n1","scope":"a.,b.","applied":"4","begun":true,"done":true,"done_at":"5"},` +
		`{"node":"n2","scope":"\u003e","applied":"6"},` +
		`{"node":"n3","scope":"\u003e","applied":"7","incomplete":true,` +
		`"begun_at":"8","done_first":"1","done_time":"9","kept_until":"10"}]}`

	testkit.Must(t, WriteProgress(ctx, e.JS, "edge", progress))
	bucket := testkit.Value(e.JS.KeyValue(ctx, "edge-permit"))
	testkit.Released(t, "the record of fold recover", testkit.Value(bucket.Get(ctx, "recover")).Value(), want)
	if got, err := ReadProgress(ctx, e.JS, "edge"); !reflect.DeepEqual(got, progress) || err != nil {
		t.Errorf("read %+v, %v; want %+v", got, err, progress)
	}
}

func TestFormatOfPermit(t *testing.T) {
	ctx, e := newExporter(t)
	permit := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, Written: 4}
	const want = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","to_written":"4"}`

	testkit.Must(t, permit.Write(ctx, e.JS, "edge"))
	var stored jetstream.KeyValueEntry
	bucket, err := e.JS.KeyValue(ctx, "edge-permit")
	if err == nil {
		stored, err = bucket.Get(ctx, "adopt-log")
	}
	if err != nil {
		t.Fatalf("the permit is not under its released key: %v", err)
	}
	testkit.Released(t, "the fleet's permit", stored.Value(), want)

	checked := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, Checked: "a.,b."}
	const wantChecked = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","checked_scope":"a.,b."}`
	testkit.Must(t, checked.Write(ctx, e.JS, "edge"))
	testkit.Released(t, "a permit without --force", testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantChecked)

	dated := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, StoreWritten: 5}
	const wantDated = `{"format":1,"to_log":"1","to_revision":"2","issued":"3","store_written":"5"}`
	testkit.Must(t, dated.Write(ctx, e.JS, "edge"))
	testkit.Released(t, "a permit with its store's time",
		testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantDated)

	listing := Permit{Format: permitFormat, Log: 1, Revision: 2, Issued: 3, WrittenBack: []WrittenStore{{"a.", 6, 7}}}
	const wantListing = `{"format":1,"to_log":"1","to_revision":"2","issued":"3",` +
		`"written_back":[{"scope":"a.","log":"6","revision":"7"}]}`
	testkit.Must(t, listing.Write(ctx, e.JS, "edge"))
	testkit.Released(t, "a permit that lists its stores",
		testkit.Value(bucket.Get(ctx, "adopt-log")).Value(), wantListing)

	testkit.Value(bucket.PutString(ctx, "adopt-log", want))
	if got, ok, err := readPermit(ctx, e.JS, "edge"); !reflect.DeepEqual(got, permit) || !ok || err != nil {
		t.Errorf("read %+v, %v, %v; want %+v", got, ok, err, permit)
	}
}

func TestFormatOfTurns(t *testing.T) {
	ctx, e := newExporter(t)

	// Each try picks a turn at random. The chance that 300 tries miss one of 8 is below 1e-16.
	for range 300 {
		testkit.Value(e.acquireTurn(ctx))
	}

	bucket := testkit.Value(e.JS.KeyValue(ctx, "edge-turns"))
	keys := testkit.Value(bucket.Keys(ctx))
	slices.Sort(keys)
	testkit.Released(t, "the keys of the turns to download", strings.Join(keys, " "),
		"download.0 download.1 download.2 download.3 download.4 download.5 download.6 download.7")
}

func TestFormatOfMarkers(t *testing.T) {
	ctx, e := newExporter(t)
	testkit.Value(e.side.Ensure(ctx, side.Roster))
	log := testkit.Value(e.Log.Info(ctx))
	r := testkit.Value(readRoster(ctx, e.JS, log, func(string) bool { return true }))
	marker := kept.Marker{Table: "route.*.*", Prefixes: []string{"route.a.", "route.b."}, Oldest: 7, Before: 2}
	marker.Despite = 8
	testkit.Must(t, r.write(ctx, marker))
	marked := testkit.Value(ReadMarked(ctx, e.JS, log))
	testkit.Must(t, marked.GiveUp(ctx, 9))

	bucket, prefix := testkit.Value(e.JS.KeyValue(ctx, "edge-fleet")), fmt.Sprint("_fold.kept.", r.log, ".")
	for key, want := range map[string]string{
		"c620b4b2aa3a.p726f7574652e.c8059e0b7292": `{"table":"route.*.*","prefixes":["route.a.","route.b."],` +
			`"oldest":"7","before":"2","despite":"8"}`,
		"given-up": "9",
	} {
		stored, err := bucket.Get(ctx, prefix+key)
		if err != nil {
			t.Fatalf("no marker is under its released key %q, but one is under %q: %v",
				key, markerKey(r.log, marker), err)
		}
		testkit.Released(t, "the value of "+key, stored.Value(), want)
	}
}

func TestFormatOfTheQuestionForOffers(t *testing.T) {
	q := offerQuestion{Prefixes: []string{"a."}, AsOf: 1, Announces: true}
	const want = `{"prefixes":["a."],"as_of":"1","announces":true}`
	testkit.Released(t, "the question for offers", testkit.Value(json.Marshal(q)), want)
}

func TestFormatOfTheQuestionsOfCommands(t *testing.T) {
	testkit.Released(t, "the group for rivals", rivalsGroup("a"), "rivals-ca978112ca1b")
	testkit.Released(t, "a writer's question", fmt.Sprint(writerHeader, " ", holdsNothing), "Fold-Writer none")

	spelled := gate.Spelled{Key: "a", Value: []byte("v"), ContentType: "c", Deletes: true}
	q := rivalsQuestion{AsOf: 1, Query: gate.Query{Tuples: [][]byte{[]byte("t")}, Spelled: []gate.Spelled{spelled}}}
	testkit.Released(t, "the question for rivals", testkit.Value(json.Marshal(q)),
		`{"as_of":"1","tuples":["dA=="],"spelled":[{"key":"a","value":"dg==","content_type":"c","deletes":true}]}`)

	row := gate.Served{Revision: 2, UnixNano: 3, IsRejected: true, HasExpired: true, Outlasts: true, Value: []byte("v")}
	a := gate.Answer{Rivals: []gate.Rival{{Key: "b", Tuple: []byte("t"), TwinOf: "a", Served: row}}, Rejects: true}
	testkit.Released(t, "its answer", testkit.Value(json.Marshal(a)), `{"rivals":[{"key":"b","tuple":"dA==",`+
		`"twin_of":"a","revision":"2","unix_nano":"3","rejected":true,"expired":true,"outlasts":true}],"rejects":true}`)
}
