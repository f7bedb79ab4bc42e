package healing

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/permit"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/objectstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
)

const filesStream = "OBJ_test-artifacts"

// accountWith returns the configuration of an account with limits. Its user node may not create or update streams.
func accountWith(limits string) string {
	return `accounts { A { jetstream {` + limits + `}, users: [{user: admin, password: p},
		{user: node, password: p, permissions: {publish: {deny: ["$JS.API.STREAM.UPDATE.>", "$JS.API.STREAM.CREATE.>"]}}}] } }
		no_auth_user: admin`
}

const hostedLimits = "max_file: 50MB, max_streams: 10, max_bytes_required: true"

func limitedPeers(t *testing.T, limits string) *exporters {
	t.Parallel()
	configure := func(o *server.Options) { testkit.Must(t, o.ProcessConfigString(accountWith(limits))) }
	return newExporters(t, natstest.New(t, natstest.Options{Tune: configure}).URL())
}

func (p *exporters) sides() *sidebucket.Set { return sidebucket.Of(p.js, "test", natsperm.Request) }

func (p *exporters) streamInfo(name string) *jetstream.StreamInfo {
	p.Helper()
	s, err := p.js.Stream(testkit.Context(p.T), name)
	testkit.Must(p.T, err)
	return s.CachedInfo()
}

func (p *exporters) resize(stream string, size int64) {
	p.Helper()
	c := p.streamInfo(stream).Config
	c.MaxBytes = size
	_, err := p.js.UpdateStream(testkit.Context(p.T), c)
	testkit.Must(p.T, err)
}

// failure waits until a part of the node fails with the text, and returns the hint.
func (p *exporters) failure(db *nodetest.DB, part, text string) (hint string) {
	p.Helper()
	testkit.Eventually(p.T, fmt.Sprintf("%s fails with %q", part, text), func() bool {
		for _, f := range db.Status().Side {
			if f.Part == part && strings.Contains(f.Error, text) {
				hint = f.Hint
			}
		}
		return hint != ""
	})
	return hint
}

func (p *exporters) untilWell(nodes ...*nodetest.DB) {
	p.Helper()
	for _, db := range nodes {
		testkit.Eventually(p.T, "the node is well", func() bool { return len(db.Status().Side) == 0 && !strings.Contains(db.Status().Owed, "listing") })
	}
}

func (p *exporters) hasPayload(g transport.Generation) bool {
	_, err := p.store.Stat(testkit.Context(p.T), "test.payloads/"+g.Name+".tar")
	return err == nil
}

// exporterOnly returns a node with some rows that may not enlarge the store, and its overdue artifact. The store has
// room for 1.5 of those.
func (p *exporters) exporterOnly(rows int) (*nodetest.DB, transport.Generation) {
	dir := p.TempDir()
	g := p.overdue(dir)
	if rows > peerRows {
		option := p.option
		p.option = nil
		db := p.node(dir)
		p.put(peerRows, rows)
		p.evict(db)
		testkit.Must(p.T, db.Close())
		p.option = option
	}
	p.resize(filesStream, g.Manifest.PackedSize()*3/2)
	db, err := p.open(p.connect(nats.UserInfo("node", "p")), dir)
	testkit.Must(p.T, err)
	return db, g
}

func TestStoreForOneArtifactIsEnough(t *testing.T) {
	p := limitedPeers(t, hostedLimits)
	first, old := p.exporterOnly(peerRows)
	p.replaced(old)
	p.wantRows(p.node(t.TempDir()), peerRows, 0)
	if p.hasPayload(old) {
		t.Error("the store has two artifacts")
	}
	p.untilWell(first)
}

func TestOwnerEnlargesTheStoreToKeepTheNewestArtifact(t *testing.T) {
	p := limitedPeers(t, hostedLimits)
	dir := t.TempDir()
	old := p.overdue(dir)
	p.resize(filesStream, old.Manifest.PackedSize()*3/2)
	p.node(dir)
	p.replaced(old)
	if !p.hasPayload(old) {
		t.Error("the only artifact was removed before the upload")
	}
}

func TestNewNodeGetsPagesWhileNoArtifactFits(t *testing.T) {
	p := limitedPeers(t, hostedLimits)
	first, _ := p.exporterOnly(3 * peerRows)
	second, err := p.open(p.connect(nats.UserInfo("node", "p")), t.TempDir())
	testkit.Must(t, err)
	p.wantRows(second, 3*peerRows, 0)

	hint := p.failure(first, "export", "does not fit into stream "+filesStream)
	command := regexp.MustCompile(`nats stream edit (\S+) --max-bytes (\d+)`).FindStringSubmatch(hint)
	if command == nil {
		t.Fatalf("the hint is %q", hint)
	}
	size, err := strconv.ParseInt(command[2], 10, 64)
	testkit.Must(t, err)
	p.resize(command[1], size)
	p.untilWell(first, second)
}

func TestArtifactGivesWayToTheData(t *testing.T) {
	p, dir := limitedPeers(t, "max_file: 8MB"), t.TempDir()
	testkit.Must(t, p.first(dir).Close())
	old := p.newest(whole)
	testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), "test-fleet")) // it takes room too
	p.resize(filesStream, -1)                                              // as earlier releases made it
	testkit.Must(t, p.sides().Maintain(testkit.Context(t), sidebucket.Files))
	if limit := p.streamInfo(filesStream).Config.MaxBytes; limit != 2<<20 {
		t.Fatalf("the store's limit is %d", limit)
	}
	p.resize(filesStream, -1)
	p.resize("KV_test", 6<<20)
	db := p.node(dir)
	testkit.Eventually(t, "the artifact is removed", func() bool { return !p.hasPayload(old) })
	p.failure(db, "export", "the account leaves it at most 0")
	p.resize("KV_test", 1<<20)
	p.untilWell(db)
	p.wantRows(p.node(t.TempDir()), peerRows, 0)
}

func TestServersScaleTheArtifactsInASmallAccount(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		p := newExporters(t, natstest.NewProcesses(t, v, 3, accountWith("max_file: 50MB, max_streams: 10")).URL())
		first := p.first(t.TempDir())
		p.resize(filesStream, 14<<20) // with three replicas, that leaves no room for the other side buckets
		c := p.streamInfo("KV_test").Config
		c.Replicas = 3
		_, err := p.js.UpdateStream(testkit.Context(t), c)
		testkit.Must(t, err)
		for _, k := range []sidebucket.Kind{sidebucket.Turns, sidebucket.Manifests, sidebucket.Files} {
			testkit.Eventually(t, "the side bucket has three replicas", func() bool {
				return p.sides().Fix(testkit.Context(t), k) == nil && p.streamInfo(k.Stream("test")).Config.Replicas == 3
			})
		}
		if limit := p.streamInfo(filesStream).Config.MaxBytes; limit > 5<<20 {
			t.Errorf("the store still reserves %d bytes", limit)
		}
		p.put(peerRows, peerRows+1)
		p.evict(first)
		p.wantRows(p.node(t.TempDir()), peerRows+1, 0)
	})
}

func TestUsersOwnBucketsAreNotUsedForHealing(t *testing.T) {
	t.Parallel()
	for name, part := range map[string]string{"test-artifacts": "export", "test-turns": "download"} {
		t.Run(name, func(t *testing.T) {
			p := parallelPeers(t)
			own, err := p.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: name})
			testkit.Must(t, err)
			_, err = own.PutString(testkit.Context(t), "mine", "x")
			testkit.Must(t, err)
			p.put(0, peerRows)
			first := p.node(t.TempDir())
			p.failure(first, part, "another program's")
			p.evict(first)
			p.wantRows(p.node(t.TempDir()), peerRows, 0)
			if last := p.streamInfo("KV_" + name).State.LastSeq; last != 1 {
				t.Fatalf("the bucket has had %d writes", last)
			}
			testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), name))
			p.untilWell(first)
		})
	}
	t.Run("test-permit", func(t *testing.T) {
		p := parallelPeers(t)
		p.put(0, 2)
		p.option = nil
		db := p.node(t.TempDir())
		testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), "test"))
		p.createBucket()
		p.put(0, 1)
		info, err := p.bucket.Info(testkit.Context(t))
		testkit.Must(t, err)
		permit := permit.For(info)
		own, err := p.js.CreateKeyValue(testkit.Context(t), jetstream.KeyValueConfig{Bucket: "test-permit"})
		testkit.Must(t, err)
		_, err = own.PutString(testkit.Context(t), "mine", "x")
		testkit.Must(t, err)
		if err := permit.Write(testkit.Context(t), p.js, "test"); !errors.Is(err, sidebucket.ErrForeign) {
			t.Fatalf("write: %v", err)
		}
		p.failure(db, "permit", "another program's")
		testkit.Must(t, p.js.DeleteKeyValue(testkit.Context(t), "test-permit"))
		testkit.Must(t, permit.Write(testkit.Context(t), p.js, "test"))
		testkit.Eventually(t, "the node has adopted the log", func() bool { return !errors.Is(db.Err(), kv.ErrLogReplaced) && len(db.Status().Side) == 0 })
	})
}

// readOnly is a store that refuses uploads.
type readOnly struct{ objects.Store }

func (readOnly) Put(context.Context, string, io.Reader) error { return objects.ErrDenied }

func TestExportFailureEndsWhenAPeerHasExported(t *testing.T) {
	p := parallelPeers(t)
	p.put(0, 3)
	testkit.Must(t, objectstest.CreateInNATS(testkit.Context(t), p.js, "test-artifacts", "test"))
	failing := p.node(t.TempDir(), fold.Artifacts(readOnly{p.store}))
	p.failure(failing, "export", "access denied")
	p.node(t.TempDir())
	p.untilWell(failing)
}

func TestNewNodeGetsPagesIfTheStoreKeepsFailing(t *testing.T) {
	p := parallelPeers(t)
	p.first(t.TempDir())
	db := p.node(t.TempDir(), fold.Artifacts(faulty{Store: p.store, pointer: func() error { return objects.ErrUnavailable }}))
	p.wantRows(db, peerRows, 0)
	if owed := db.Status().Owed; strings.Contains(owed, "listing") {
		t.Errorf("the pending audit is %q, want no doubt", owed)
	}
}
