package healing

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/internal/testkit/nodetest"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

// This file tests a new store beside a peer whose table has another schema. The sleeps are on virtual time.

// releases is a fleet whose nodes each have one of rig.ItemVersions.
type releases struct {
	*plainFleet
	versions map[string]*rig.ItemSchema
}

// withReleases runs a test whose first node has joined, has the version "plain", and accepts 22 good rows.
func withReleases(t *testing.T, test func(f releases, first *fold.Node)) {
	versions := rig.ItemVersions(t)
	natstest.Virtual(t, func(t *testing.T) {
		f := releases{&plainFleet{T: t, ctx: testkit.Within(t, 5*time.Hour), server: natstest.New(t)}, versions}
		f.js = testkit.Value(jetstream.New(f.connect()))
		first := f.start("plain", t.TempDir(), nodetest.Create, fold.Join("first", nil))
		f.write("good", 22, "good")
		test(f, first)
	})
}

func (f releases) write(name string, rows int, text string) {
	for i := range rows {
		id := fmt.Sprint(name, i)
		testkit.Value(f.js.PublishAsync("$KV.edge.item."+id, []byte(rig.ItemProto(id, 1, text, 0))))
	}
	time.Sleep(time.Minute)
}

// try opens a node, and gives up after longWait.
func (f releases) try(version, dir string, opts ...fold.Option) (*fold.Node, error) {
	schema := runtime.NewSchema("test", func(b *runtime.Binder) any {
		return runtime.BindTable(b, f.versions[version].Desc())
	})
	onEdge := func(c *fold.Config) { c.BucketName, c.Validator = "edge", rig.NoBad{} }
	opts = append([]fold.Option{onEdge, nodetest.Log(f.T), nodetest.NoBallast, onVirtualTime}, opts...)
	db, err := fold.Open(testkit.Within(f.T, longWait), f.connect(), dir, schema, opts...)
	if err != nil {
		return nil, err
	}
	f.Cleanup(func() { testkit.Must(f.T, db.Close()) })
	return db.Node, nil
}

func (f releases) start(version, dir string, opts ...fold.Option) *fold.Node {
	f.Helper()
	n, err := f.try(version, dir, opts...)
	testkit.Must(f.T, err)
	time.Sleep(time.Minute)
	return n
}

// wantStart starts a node, checks how many rows keep it from being ready, and closes it.
func (f releases) wantStart(version, dir string, lost uint64, opts ...fold.Option) {
	f.Helper()
	n := f.start(version, dir, opts...)
	f.wantLost(n, lost)
	testkit.Must(f.T, n.Close())
}

func (f releases) wantConflict(version, dir string, opts ...fold.Option) {
	f.Helper()
	_, err := f.try(version, dir, opts...)
	f.wantTexts("the error of Open", fmt.Sprint(err), []string{
		"table item.v1.Item differs in a breaking way", "(first, process ", "item.{text}", "fold.AllowRejectedRows",
	})
}

func (f releases) allow(version string) fold.Option {
	return fold.AllowRejectedRows(f.versions[version].Desc())
}

func TestAStricterSchemaIsNotReadyBesideAPeer(t *testing.T) {
	withReleases(t, func(f releases, _ *fold.Node) {
		f.write("bad", 9, "bad")
		f.wantStart("valid", f.TempDir(), 0)

		f.write("bad", 20, "bad")
		dir := f.TempDir()
		f.wantStart("valid", dir, 20)
		f.wantStart("valid", dir, 20) // a restart ends nothing
		f.wantStart("plain", dir, 0)  // a rollback does
		f.wantStart("valid", f.TempDir(), 0, f.allow("valid"))

		n := f.start("valid", f.TempDir())
		f.write("bad", 20, "corrected")
		f.wantLost(n, 0)
	})
}

func TestAnUnreadyNodeDoesNotExcuseTheNextOne(t *testing.T) {
	withReleases(t, func(f releases, _ *fold.Node) {
		f.write("bad", 20, "bad")
		for i := range 3 {
			f.wantLost(f.start("valid", f.TempDir(), fold.Join(fmt.Sprint("strict-", i), nil)), 20)
		}
		f.wantStart("valid", "", 20, fold.InMemory())
		f.wantStart("valid", f.TempDir(), 20, fold.Scope("item."))
	})
}

func TestABadImportStopsNoNewNode(t *testing.T) {
	withReleases(t, func(f releases, lax *fold.Node) {
		strict := f.start("valid", f.TempDir(), fold.Join("strict", nil))
		f.write("import", 30, "bad")
		f.wantLost(strict, 0)
		for range 5 { // the server chooses among the peers of one kind at random
			f.wantStart("valid", f.TempDir(), 0)
		}

		testkit.Must(f.T, errors.Join(lax.Close(), strict.Close()))
		f.wantStart("valid", f.TempDir(), 0)
	})
}

func TestASampleStandsForALargeTable(t *testing.T) {
	withReleases(t, func(f releases, _ *fold.Node) {
		f.write("many", 1500, "bad")
		f.wantStart("valid", f.TempDir(), 1500)
	})
}

func TestABreakingChangeWaitsWhileAPeerHasTheOtherSchema(t *testing.T) {
	withReleases(t, func(f releases, first *fold.Node) {
		dir := f.TempDir()
		f.wantConflict("pattern", dir)
		f.wantConflict("pattern", dir) // a restart ends nothing
		f.wantConflict("pattern", "", fold.InMemory(), fold.Scope("items."))
		f.wantStart("pattern", f.TempDir(), 0, f.allow("pattern"))
		f.wantStart("index", f.TempDir(), 0)

		time.AfterFunc(time.Minute, func() { _ = first.Close() }) // the cleanup reports an error
		f.wantStart("pattern", dir, 0)
	})
}

func TestABreakingChangeWaitsOnAMirror(t *testing.T) {
	withReleases(t, func(f releases, first *fold.Node) {
		testkit.Must(f.T, first.Close())
		atSite := f.addMirror()
		f.start("plain", f.TempDir(), atSite, fold.Join("first", nil))
		f.wantConflict("pattern", f.TempDir(), atSite)
	})
}

func TestAPeersTablesDelayNoStart(t *testing.T) {
	withReleases(t, func(f releases, _ *fold.Node) {
		wantStartWithin := func(limit time.Duration) {
			f.Helper()
			began := time.Now()
			testkit.Value(f.try("index", f.TempDir()))
			if took := time.Since(began); took > limit {
				f.Errorf("Open takes %v, want at most %v", took, limit)
			}
		}
		wantStartWithin(40 * time.Millisecond)

		tool := f.connect()
		testkit.Value(tool.SubscribeSync("_FOLD.edge.holding.*"))
		testkit.Must(f.T, tool.Flush())
		wantStartWithin(40 * time.Millisecond)
	})
}
