package setup

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

// The sleeps in this file are on virtual time.

const (
	copyName, publishedName = "0000000000000002-0123456789abcdef", "0000000000000001-fedcba9876543210"
	scopedSeries            = "edge-0123456789ab"
	completedLease          = `{"holder_id":"A","acquired_at_unix":1,"expires_at_unix":2,` +
		`"completed_cursor_hex":"0000000000000002","completed_at_unix":1}`
)

// oldFleet writes what the nodes of an earlier release did to the bucket "edge".
type oldFleet struct {
	*Bucket
	t      *testing.T
	server *natstest.Server
	store  objects.Store
}

// withOldFleet runs a test. The server's user "owner" has only that role.
func withOldFleet(t *testing.T, test func(f oldFleet)) {
	natstest.Virtual(t, func(t *testing.T) {
		owner := natsperm.User{Buckets: []string{"edge"}, Roles: []natsperm.Role{natsperm.Owner}, InboxPrefix: "_INBOX"}
		allowed := testkit.Value(owner.Permissions())
		limits := &server.Permissions{
			Publish:   &server.SubjectPermission{Allow: allowed.Publish},
			Subscribe: &server.SubjectPermission{Allow: allowed.Subscribe},
		}
		f := oldFleet{t: t, server: natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
			o.NoAuthUser = "all"
			o.Users = []*server.User{{Username: "all"}, {Username: "owner", Password: "p", Permissions: limits}}
		}})}
		f.Bucket = f.connect()
		f.store = testkit.Value(natsstore.Open(f.js, "edge-artifacts", objects.Options{}))
		testkit.Value(f.Create(t.Context(), Wanted{}, nil))
		test(f)
	})
}

func (f oldFleet) connect(opts ...nats.Option) *Bucket {
	nc := testkit.Value(natstest.Connect(f.server.URL(), append(opts, f.server.Route())...))
	f.t.Cleanup(nc.Close)
	return Of(testkit.Value(jetstream.New(nc)), "edge")
}

func (f oldFleet) ensure(kinds ...side.Kind) {
	for _, k := range kinds {
		time.Sleep(time.Millisecond)
		testkit.Value(f.sides().Ensure(f.t.Context(), k))
	}
}

func (f oldFleet) put(key string, size int) {
	testkit.Must(f.t, f.store.Put(f.t.Context(), key, strings.NewReader(strings.Repeat("x", size))))
}

func (f oldFleet) publish(subject, value string) {
	testkit.Value(f.js.Publish(f.t.Context(), subject, []byte(value)))
}

func (f oldFleet) export(series, name string) {
	f.put(series+".payloads/"+name+".tar", 100<<10)
	f.put(series+".manifests/"+name+".json", 100)
	f.put(series+".manifest.json", 100)
	f.publish("$KV.edge-artifacts.export."+series, completedLease)
}

func (f oldFleet) handOver(series string) {
	f.ensure(side.Manifests, side.Files, side.Turns)
	f.put(series+".handovers/"+copyName, 0)
	f.export(series, copyName)
	f.publish("$KV.edge-turns.download.0", completedLease)
	time.Sleep(time.Minute)
}

// reply runs an exporter that keeps its artifacts in a place.
func (f oldFleet) reply(place string) {
	subject := fmt.Sprintf("%sedge_%d_any", natsperm.ExportAsk("edge"),
		testkit.Value(f.info(f.t.Context())).Created.UnixNano())
	testkit.Value(f.js.Conn().Subscribe(subject, func(m *nats.Msg) {
		_ = m.RespondMsg(&nats.Msg{Header: nats.Header{"Fold-Artifacts": {place}}})
	}))
}

func (f oldFleet) keys() (all []string) {
	for o, err := range f.store.List(f.t.Context(), "") {
		testkit.Must(f.t, err)
		all = append(all, o.Key)
	}
	return all
}

func handOverLevels(r *Report) (all []Level) {
	for _, f := range r.Findings {
		if f.Topic == handOverTopic {
			all = append(all, f.Level)
		}
	}
	return all
}

// fix checks the bucket and fixes it, and returns the streams that are left.
func (f oldFleet) fix(b *Bucket, want Wanted) []string {
	f.t.Helper()
	checked := testkit.Value(b.Check(f.t.Context(), want))
	if !checked.OK || !slices.Equal(handOverLevels(checked), []Level{Note}) {
		f.t.Errorf("a check finds %v, want a note about hand-overs and no problem", checked.Findings)
	}
	fixed := testkit.Value(b.Fix(f.t.Context(), want))
	if !fixed.OK || !slices.Equal(handOverLevels(fixed), []Level{Fixed}) {
		f.t.Errorf("a fix reports %v, want that it has removed the hand-overs", fixed.Findings)
	}
	return fixed.names(Present)
}

func TestFixRemovesTheStreamsOfHandOvers(t *testing.T) {
	for name, leave := range map[string]func(oldFleet){
		"a copy":               func(f oldFleet) { f.handOver("edge") },
		"copies of two scopes": func(f oldFleet) { f.handOver("edge"); f.handOver(scopedSeries) },
		"a copy that the nodes have removed": func(f oldFleet) {
			f.handOver("edge")
			testkit.Must(f.t, f.removeCopies(f.t.Context(), []handOver{{"edge", copyName}}))
		},
		"a mark, and no turns": func(f oldFleet) {
			f.ensure(side.Manifests, side.Files)
			f.put("edge.handovers/"+copyName, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOldFleet(t, func(f oldFleet) {
				leave(f)
				if left := f.fix(f.connect(nats.UserInfo("owner", "p")), Wanted{}); len(left) != 1 {
					f.t.Errorf("the streams %v are left, want only the bucket", left)
				}
			})
		})
	}
}

func TestFixRemovesOnlyTheCopiesFromStreamsThatAreNeeded(t *testing.T) {
	artifacts := Wanted{Kinds: testkit.Value(KindsOf([]string{"artifacts"}))}
	for name, c := range map[string]struct {
		before, after func(oldFleet)
		want          Wanted
	}{
		"asked for": {want: artifacts},
		"created by the command": {before: func(f oldFleet) {
			f.ensure(artifacts.Kinds...)
			testkit.Value(f.Create(f.t.Context(), artifacts, nil))
		}},
		"a published artifact":      {after: func(f oldFleet) { f.export("edge", publishedName) }},
		"an artifact of a scope":    {after: func(f oldFleet) { f.export(scopedSeries, publishedName) }},
		"an artifact under any key": {after: func(f oldFleet) { f.export("nightly", copyName) }},
		"a user's key":              {after: func(f oldFleet) { f.publish("$KV.edge-artifacts.mine", "1") }},
		"a user's object": {after: func(f oldFleet) {
			files := testkit.Value(f.js.ObjectStore(f.t.Context(), "edge-artifacts"))
			testkit.Value(files.PutString(f.t.Context(), "mine", "1"))
		}},
		"a later export to another store": {after: func(f oldFleet) {
			f.publish("$KV.edge-artifacts.export.edge", completedLease)
		}},
		"a scope that exports to another store": {after: func(f oldFleet) {
			f.publish("$KV.edge-artifacts.export."+scopedSeries, completedLease)
		}},
		"a node with the option": {after: func(f oldFleet) { f.reply("elsewhere") }},
	} {
		t.Run(name, func(t *testing.T) {
			withOldFleet(t, func(f oldFleet) {
				if c.before != nil {
					c.before(f)
				}
				f.handOver("edge")
				if c.after != nil {
					c.after(f)
				}
				isOfCopy := func(key string) bool {
					return strings.HasPrefix(key, "edge.") && strings.Contains(key, copyName)
				}
				want := slices.DeleteFunc(f.keys(), isOfCopy)
				if left := f.fix(f.Bucket, c.want); len(left) != 4 || !slices.Equal(f.keys(), want) {
					f.t.Errorf("the streams %v are left with %v, want all with %v", left, f.keys(), want)
				}
			})
		})
	}
}

func TestFixRemovesAHandOverThatWasCutShort(t *testing.T) {
	withOldFleet(t, func(f oldFleet) {
		f.ensure(side.Turns)
		f.handOver("edge")
		// Without its key, the object is as an upload that has not ended.
		entries := testkit.Value(f.js.Stream(f.t.Context(), "KV_edge-artifacts"))
		key := base64.URLEncoding.EncodeToString([]byte("edge.payloads/" + copyName + ".tar"))
		testkit.Must(f.t, entries.Purge(f.t.Context(), jetstream.WithPurgeSubject("$KV.edge-artifacts.object."+key)))

		f.fix(f.Bucket, Wanted{})
		if files := testkit.Value(f.sides().Find(f.t.Context(), side.Files)).Info.State; files.Msgs != 0 {
			f.t.Errorf("the object store has %d messages, want none", files.Msgs)
		}
	})
}

func TestFixLeavesWhatNoHandOverHasLeft(t *testing.T) {
	for name, prepare := range map[string]func(oldFleet){
		"empty streams": func(f oldFleet) { f.ensure(side.Manifests, side.Files, side.Turns) },
		"artifacts": func(f oldFleet) {
			f.ensure(side.Manifests, side.Files, side.Turns)
			f.export("edge", publishedName)
		},
		"artifacts in another store": func(f oldFleet) {
			f.ensure(side.Manifests, side.Turns)
			f.publish("$KV.edge-artifacts.export.edge", completedLease)
		},
		"a node that still hands over": func(f oldFleet) { f.handOver("edge"); f.reply("none") },
	} {
		t.Run(name, func(t *testing.T) {
			withOldFleet(t, func(f oldFleet) {
				prepare(f)
				streams, keys := testkit.Value(f.Check(f.t.Context(), Wanted{})).names(Present), f.keys()
				r := testkit.Value(f.Fix(f.t.Context(), Wanted{}))
				isUnchanged := slices.Equal(r.names(Present), streams) && slices.Equal(f.keys(), keys)
				if !isUnchanged || len(handOverLevels(r)) > 0 {
					f.t.Errorf("a fix reports %v, and leaves %v with %v", r.Findings, r.names(Present), f.keys())
				}
			})
		})
	}
}
