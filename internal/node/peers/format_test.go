package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/fold/write/gate"
	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/peerask"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// newBucket creates the bucket edge on a server of its own.
func newBucket(t *testing.T) (context.Context, jetstream.JetStream, *natskv.Bucket) {
	ctx, nc := testkit.Context(t), testkit.Value(natstest.New(t).Connect())
	t.Cleanup(nc.Close)
	js := testkit.Value(jetstream.New(nc))
	return ctx, js, testkit.Value(natskv.Open(ctx, js, "edge", natskv.BucketConfig{}))
}

func TestFormatOfSubjectsAndHeaders(t *testing.T) {
	for _, c := range []struct{ format, got, want string }{
		{"a question for offers", peerask.Subject("edge", "edge", 17, offersGroup), "_FOLD.edge.export.edge_17_offers"},
		{"the header with the tables that an asker keeps", kept.KeepsHeader, "Fold-Keeps"},
		{"the groups that answer questions", kept.RowsOfComplete + " " + kept.RowsOfAny + " " + kept.RowsOfScopes,
			"rows-0 rows-any rows-scoped"},
		{"the headers of an answer's parts", peerask.SenderHeader + " " + peerask.LastHeader, "Fold-Sender Fold-Last"},
		{"the header with a part's number", peerask.PartHeader, "Fold-Part"},
		{"the groups for offers and pages", offersGroup + " " + pagesGroup, "offers pages-"},
		{"the group for dropped tables", droppedGroup, "dropped"},
		{"a marker for expired rows", kept.Table{Pattern: "a.{b}"}.Expired().MarkerName(), "a.* (expired)"},
		{"the header with an asker's log, and a keeper's reply", peerask.LogHeader + " " + peerask.KeepsEvicted,
			"Fold-Log kept"},
		{"the question for survivors", natsperm.SurvivorAsk("edge"), "_FOLD.edge.holders"},
		{"a survivor's reply subject", natsperm.SurvivorReply("edge"), "_FOLD.edge.holding."},
	} {
		testkit.Released(t, c.format, c.got, c.want)
	}
}

func TestFormatOfMarkers(t *testing.T) {
	ctx, js, data := newBucket(t)
	testkit.Value(sidebucket.Of(js, "edge", natsperm.Request).Ensure(ctx, sidebucket.Roster))
	log := testkit.Value(data.Info(ctx))
	r := testkit.Value(readRoster(ctx, js, log, func(string) bool { return true }))
	marker := kept.Marker{Table: "route.*.*", Prefixes: []string{"route.a.", "route.b."}, Oldest: 7, Before: 2}
	marker.Despite = 8
	testkit.Must(t, r.write(ctx, marker, 0))
	marked := testkit.Value(ReadMarked(ctx, js, log))
	testkit.Must(t, marked.GiveUp(ctx, 9))

	bucket, prefix := testkit.Value(js.KeyValue(ctx, "edge-fleet")), fmt.Sprint("_fold.kept.", r.log, ".")
	for key, want := range map[string]string{
		"c620b4b2aa3a.p726f7574652e.c8059e0b7292": `{"table":"route.*.*","prefixes":["route.a.","route.b."],` +
			`"oldest":"7","before":"2","despite":"8"}`,
		"given-up": "9",
	} {
		stored, err := bucket.Get(ctx, prefix+key)
		if err != nil {
			t.Fatalf("no marker is under its released key %q, but one is under %q: %v",
				key, kept.MarkerKey(r.log, marker), err)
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
	q := rivalsQuestion{AsOf: 1, Tuples: [][]byte{[]byte("t")}, Spelled: []gate.Spelled{spelled}}
	testkit.Released(t, "the question for rivals", testkit.Value(json.Marshal(q)),
		`{"as_of":"1","tuples":["dA=="],"spelled":[{"key":"a","value":"dg==","content_type":"c","deletes":true}]}`)

	row := gate.Served{Revision: 2, UnixNano: 3, IsRejected: true, HasExpired: true, Outlasts: true, Value: []byte("v")}
	a := gate.Answer{Rivals: []gate.Rival{{Key: "b", Tuple: []byte("t"), TwinOf: "a", Served: row}}, Rejects: true}
	testkit.Released(t, "its answer", testkit.Value(json.Marshal(a)), `{"rivals":[{"key":"b","tuple":"dA==",`+
		`"twin_of":"a","revision":"2","unix_nano":"3","rejected":true,"expired":true,"outlasts":true}],"rejects":true}`)
}
