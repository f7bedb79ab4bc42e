package sidebucket_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// account is a connection to an account, and the side buckets of its bucket edge.
type account struct {
	*sidebucket.Set
	t  *testing.T
	js jetstream.JetStream
}

func connect(t *testing.T, url string) account {
	t.Helper()
	a := account{t: t}
	nc, err := natstest.Connect(url)
	testkit.Must(a.t, err)
	t.Cleanup(nc.Close)
	a.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	testkit.Must(a.t, err)
	a.Set = sidebucket.Of(a.js, "edge", natsperm.Request)
	return a
}

// limited starts a server whose only account has the limits.
func limited(t *testing.T, v natstest.Version, limits string) account {
	config := fmt.Sprintf("accounts { A { jetstream { %s }, users: [{user: a, password: a}] } }\nno_auth_user: a", limits)
	return connect(t, natstest.NewProcess(t, v, config).URL())
}

func (a account) add(c jetstream.KeyValueConfig) {
	a.t.Helper()
	_, err := a.js.CreateOrUpdateKeyValue(a.t.Context(), c)
	testkit.Must(a.t, err)
}

func (a account) put(bucket, key, value string) {
	a.t.Helper()
	_, err := a.js.Publish(a.t.Context(), "$KV."+bucket+"."+key, []byte(value))
	testkit.Must(a.t, err)
}

func (a account) ensure(k sidebucket.Kind) *jetstream.StreamInfo {
	a.t.Helper()
	found, err := a.Ensure(a.t.Context(), k)
	testkit.Must(a.t, err)
	return found.Info
}

func (a account) info(k sidebucket.Kind) *jetstream.StreamInfo {
	a.t.Helper()
	s, err := a.js.Stream(a.t.Context(), k.Stream("edge"))
	testkit.Must(a.t, err)
	return s.CachedInfo()
}

func wantHint(t *testing.T, err, sentinel error, command string) {
	t.Helper()
	if e, ok := errors.AsType[*sidebucket.Error](err); !ok || !errors.Is(err, sentinel) || !strings.HasSuffix(e.Hint(), command) {
		t.Fatalf("got %#v, want %q with the hint %q", err, sentinel, command)
	}
}

func TestServersAllFitASmallAccount(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		for storage, room := range map[jetstream.StorageType]string{
			jetstream.FileStorage:   "max_file: 50MB, max_mem: 0",
			jetstream.MemoryStorage: "max_file: 0, max_mem: 50MB",
		} {
			a := limited(t, v, room+", max_streams: 7, max_bytes_required: true")
			a.add(jetstream.KeyValueConfig{Bucket: "edge", MaxBytes: 20 << 20, Storage: storage})
			for _, k := range sidebucket.Kinds() {
				var nodes sync.WaitGroup
				for range 4 {
					nodes.Go(func() {
						if found, err := a.Ensure(t.Context(), k); !found.Proven {
							t.Errorf("%s: %v", k.Stream("edge"), err)
						}
					})
				}
				nodes.Wait()
				if all, err := a.Check(t.Context(), k); len(all) > 0 || err != nil {
					t.Errorf("a new %s has the findings %v, %v", k.Stream("edge"), all, err)
				}
			}
		}
	})
}

func TestServersAFullAccountIsNamed(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		for limit, value := range map[string]string{"max_streams": "1", "max_file": "1MB"} {
			a := limited(t, v, limit+": "+value)
			a.add(jetstream.KeyValueConfig{Bucket: "edge", MaxBytes: 1 << 20})
			_, err := a.Ensure(t.Context(), sidebucket.Roster)
			wantHint(t, err, sidebucket.ErrNoRoom, "fold bucket check edge")
			if !strings.Contains(err.Error(), limit) {
				t.Errorf("%q does not name %s", err, limit)
			}
		}
	})
}

func TestNoneIsCreatedWithoutTheDataBucket(t *testing.T) {
	a := connect(t, natstest.New(t).URL())
	for _, k := range sidebucket.Kinds() {
		_, err := a.Ensure(t.Context(), k)
		wantHint(t, err, sidebucket.ErrNoData, "fold bucket create edge")
	}
	for name := range a.js.StreamNames(t.Context()).Name() {
		t.Errorf("stream %s was created", name)
	}
}

const (
	nodeEntry = `{"name":"a","instance":"ABC","version":""}`
	leaseJSON = `{"holder_id":"a","acquired_at_unix":1,"expires_at_unix":2}`
)

func TestBucketsWithoutTheDescriptionAreJudgedByTheirContents(t *testing.T) {
	const ours, usable, foreign = "ours", "usable", "foreign"
	type config = jetstream.KeyValueConfig
	for name, c := range map[string]struct {
		kind   sidebucket.Kind
		config config
		pairs  []string
		want   string
	}{
		"a roster":                  {sidebucket.Roster, config{Description: "Terraform"}, []string{"a", nodeEntry}, ours},
		"an inventory":              {sidebucket.Roster, config{}, []string{"a", `{"name":"a"}`}, foreign},
		"an inventory with a node":  {sidebucket.Roster, config{}, []string{"a", nodeEntry, "b", "rack 1"}, foreign},
		"a set of names":            {sidebucket.Roster, config{}, []string{"a", ""}, foreign},
		"an empty inventory":        {sidebucket.Roster, config{}, nil, foreign},
		"heartbeats":                {sidebucket.Heartbeats, config{}, []string{"session.x", "live", "leader", "leader-5-ABCDEFGHIJKLMNOPQRST ended"}, ours},
		"empty heartbeats":          {sidebucket.Heartbeats, config{}, nil, usable},
		"empty, with a history":     {sidebucket.Heartbeats, config{History: 5}, nil, foreign},
		"empty, with a description": {sidebucket.Heartbeats, config{Description: "Teams"}, nil, foreign},
		"owners of hosts":           {sidebucket.Heartbeats, config{}, []string{"shop", "live"}, foreign},
		"the leader of a team":      {sidebucket.Heartbeats, config{}, []string{"leader", "platform"}, foreign},
		"a permit":                  {sidebucket.Permit, config{}, []string{"adopt-log", `{"format":1,"to_log":"1"}`}, ours},
		"other permits":             {sidebucket.Permit, config{}, []string{"parking", "yes"}, foreign},
		"turns":                     {sidebucket.Turns, config{}, []string{"download.1", leaseJSON}, ours},
		"released turns":            {sidebucket.Turns, config{MaxBytes: 64 << 10}, nil, ours},
		"manifests":                 {sidebucket.Manifests, config{}, []string{"export.edge", leaseJSON, "object.YQ==", `{"size":1,"data":"YQ=="}`}, ours},
		"builds":                    {sidebucket.Manifests, config{}, []string{"v1", `{"size":1}`}, foreign},
	} {
		a := connect(t, natstest.New(t).URL())
		a.add(config{Bucket: "edge"})
		c.config.Bucket = c.kind.Bucket("edge")
		a.add(c.config)
		for pair := range slices.Chunk(c.pairs, 2) {
			a.put(c.config.Bucket, pair[0], pair[1])
		}
		before, got := a.info(c.kind), usable
		switch found, err := a.Ensure(t.Context(), c.kind); {
		case errors.Is(err, sidebucket.ErrForeign):
			got = foreign
		case err != nil:
			t.Fatal(err)
		case found.Proven:
			got = ours
		}
		if got != c.want {
			t.Fatalf("%s: the bucket is %s, want %s", name, got, c.want)
		}
		err := errors.Join(a.Fix(t.Context(), c.kind), a.Remove(t.Context(), c.kind))
		if c.want == ours {
			testkit.Must(a.t, err)
			continue
		}
		if after := a.info(c.kind); !errors.Is(err, sidebucket.ErrForeign) || !reflect.DeepEqual(after.Config, before.Config) || after.State.Msgs != before.State.Msgs {
			t.Errorf("%s: Fix and Remove returned %v, and left %+v", name, err, after)
		}
	}
}

func TestAUsersKeyAmongManyHeartbeatsIsKept(t *testing.T) {
	a := connect(t, natstest.New(t).URL())
	a.add(jetstream.KeyValueConfig{Bucket: "edge"})
	a.add(jetstream.KeyValueConfig{Bucket: "edge-owners"})
	a.put("edge-owners", "billing", "team 1")
	for i := range 300 {
		a.put("edge-owners", fmt.Sprint("session.", i), "ended")
	}
	for _, err := range []error{a.Fix(t.Context(), sidebucket.Heartbeats), a.Remove(t.Context(), sidebucket.Heartbeats)} {
		if !errors.Is(err, sidebucket.ErrForeign) {
			t.Errorf("got %v, want ErrForeign", err)
		}
	}
}

func TestFixDoesNotMoveArtifacts(t *testing.T) {
	const file, memory = jetstream.FileStorage, jetstream.MemoryStorage
	for _, c := range []struct {
		from, to jetstream.StorageType
		want     error
	}{{file, memory, nil}, {memory, file, sidebucket.ErrSettings}} {
		a := connect(t, natstest.New(t).URL())
		a.add(jetstream.KeyValueConfig{Bucket: "edge", Storage: c.from})
		a.ensure(sidebucket.Manifests)
		a.put("edge-artifacts", "export.edge", leaseJSON)
		testkit.Must(a.t, a.js.DeleteKeyValue(t.Context(), "edge"))
		a.add(jetstream.KeyValueConfig{Bucket: "edge", Storage: c.to})
		err := a.Fix(t.Context(), sidebucket.Manifests)
		if got := a.info(sidebucket.Manifests).Config.Storage; got != c.from || !errors.Is(err, c.want) {
			t.Errorf("the manifests are in %v, and Fix returned %v; want %v and %v", got, err, c.from, c.want)
		}
	}
}

func TestAUsersObjectStoreIsRecognised(t *testing.T) {
	a := connect(t, natstest.New(t).URL())
	store, err := a.js.CreateObjectStore(t.Context(), jetstream.ObjectStoreConfig{Bucket: "edge-artifacts"})
	testkit.Must(a.t, err)
	_, err = store.PutString(t.Context(), "edge.tar@ABCDEFGHIJKLMNOPQRSTUVWXYZ", "rows")
	testkit.Must(a.t, err)
	if found, err := a.Find(t.Context(), sidebucket.Files); !found.Proven {
		t.Errorf("a store with an artifact is not recognised: %v", err)
	}
	_, err = store.PutString(t.Context(), "router-v1.tar", "program")
	testkit.Must(a.t, err)
	if err := a.Remove(t.Context(), sidebucket.Files); !errors.Is(err, sidebucket.ErrForeign) {
		t.Errorf("Remove of a store with a user's object: %v", err)
	}
}

func TestANearlyFullBucketGrows(t *testing.T) {
	a := connect(t, natstest.New(t).URL())
	a.add(jetstream.KeyValueConfig{Bucket: "edge"})
	a.ensure(sidebucket.Roster)
	const nodes = 300
	for i := range nodes {
		a.put("edge-fleet", fmt.Sprint(i), strings.Repeat("x", 8000))
		testkit.Must(a.t, a.Maintain(t.Context(), sidebucket.Roster))
	}
	if info := a.info(sidebucket.Roster); info.Config.MaxBytes != 4<<20 || info.State.Msgs != nodes {
		t.Errorf("%d entries in a limit of %d, want %d in 4 MiB", info.State.Msgs, info.Config.MaxBytes, nodes)
	}
}

func TestOnlyFixChangesTheStorage(t *testing.T) {
	a := connect(t, natstest.New(t).URL())
	a.add(jetstream.KeyValueConfig{Bucket: "edge", Storage: jetstream.MemoryStorage})
	a.ensure(sidebucket.Roster)
	a.put("edge-fleet", "a", nodeEntry)
	a.put("edge-fleet", "b.c", nodeEntry)
	testkit.Must(a.t, a.js.DeleteKeyValue(t.Context(), "edge"))
	a.add(jetstream.KeyValueConfig{Bucket: "edge"})

	wantHint(t, a.Maintain(t.Context(), sidebucket.Roster), sidebucket.ErrSettings, "fold bucket check edge --fix")
	testkit.Must(a.t, a.Fix(t.Context(), sidebucket.Roster))
	if info := a.info(sidebucket.Roster); info.Config.Storage != jetstream.FileStorage || info.State.Msgs != 2 {
		t.Errorf("the roster has %v storage and %d entries, want files and 2", info.Config.Storage, info.State.Msgs)
	}
}

func TestServersReplicasAndPlacementFollow(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		a := connect(t, natstest.NewProcesses(t, v, 3, "server_tags: [ssd]").URL())
		a.add(jetstream.KeyValueConfig{Bucket: "edge"})
		a.ensure(sidebucket.Roster)
		a.put("edge-fleet", "a", nodeEntry)
		ssd := &jetstream.Placement{Tags: []string{"ssd"}}
		for _, c := range []jetstream.KeyValueConfig{{Bucket: "edge", Replicas: 3, Placement: ssd}, {Bucket: "edge", Replicas: 1}} {
			ctx := testkit.Context(t)
			// The stream's server can answer before the meta leader has applied the previous change.
			testkit.Retry(t, func() error { return a.js.DeleteKeyValue(ctx, "edge") })
			testkit.Retry(t, func() error {
				_, err := a.js.CreateKeyValue(ctx, c)
				return err
			})
			testkit.Retry(t, func() error {
				if err := a.Fix(ctx, sidebucket.Roster); err != nil {
					return err
				}
				found, err := a.Find(ctx, sidebucket.Roster)
				if got := found.Info; err == nil && (got.Config.Replicas != c.Replicas || !reflect.DeepEqual(got.Config.Placement, c.Placement) || got.State.Msgs != 1) {
					return fmt.Errorf("the roster is %+v, want one entry and the settings of %+v", got, c)
				}
				return err
			})
		}
	})
}

func TestANodeWithoutTheRightReportsUntilTheOwnerHasMended(t *testing.T) {
	s := natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		noUpdates := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.UPDATE.>", "$JS.API.STREAM.CREATE.>"}}}
		o.Users = []*server.User{{Username: "owner", Password: "p"}, {Username: "node", Password: "p", Permissions: noUpdates}}
	}})
	owner, node := connect(t, "nats://owner:p@"+s.Addr()), connect(t, "nats://node:p@"+s.Addr())
	owner.add(jetstream.KeyValueConfig{Bucket: "edge"})
	_, err := node.Ensure(t.Context(), sidebucket.Turns)
	wantHint(t, err, sidebucket.ErrMissing, "fold bucket create edge --with artifacts")

	owner.ensure(sidebucket.Turns)
	owner.put("edge-turns", "download.0", strings.Repeat("x", 60<<10))
	updates := 0
	check := sidebucket.Of(node.js, "edge", func(ctx context.Context, nc *nats.Conn, m *nats.Msg) (*nats.Msg, error) {
		updates += strings.Count(m.Subject, "UPDATE")
		return natsperm.Request(ctx, nc, m)
	}).Checker(sidebucket.Turns)
	now := time.Now()
	for _, after := range []time.Duration{0, time.Minute, 2 * time.Minute, time.Hour} {
		wantHint(t, check(t.Context(), now.Add(after)), sidebucket.ErrSettings, "fold bucket check edge --fix")
	}
	if updates != 2 {
		t.Errorf("the node tried %d updates, want one at first and one after an hour", updates)
	}
	testkit.Must(owner.t, owner.Fix(t.Context(), sidebucket.Turns))
	testkit.Must(owner.t, check(t.Context(), now.Add(time.Hour)))
}
