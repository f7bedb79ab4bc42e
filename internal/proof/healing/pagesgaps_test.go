package healing

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/testkit"
)

// This file tests nodes that began late on a mirror or a bucket with TTLs, whose first revision does not show how far
// it has evicted. Such a node must not deny a row that it may never have had. The sleeps are on virtual time.

// beginLate evicts the rows of the first node after it has stopped, and writes the rows b.0 to b.2.
func (f *plainFleet) beginLate(first *itemDB) {
	testkit.Must(f.T, first.Close())
	f.removeRoster()
	f.age()
	writer := f.open(f.TempDir())
	f.put(writer, "b", 3, "")
	testkit.Must(f.T, writer.Close())
}

// removeRoster removes the markers, as if the nodes had not been permitted to write any.
func (f *plainFleet) removeRoster() {
	if err := f.js.DeleteStream(f.ctx, sidebucket.Roster.Stream("edge")); !errors.Is(err, jetstream.ErrStreamNotFound) {
		testkit.Must(f.T, err)
	}
}

// addMirror returns the option for the nodes of a new mirror.
func (f *plainFleet) addMirror() fold.Option {
	time.Sleep(time.Second) // logs differ by their creation times
	config := testkit.Value(f.js.Stream(f.ctx, "KV_edge")).CachedInfo().Config
	config.Name, config.Subjects, config.Mirror = "KV_site", nil, &jetstream.StreamSource{Name: "KV_edge"}
	config.AllowAtomicPublish = false
	testkit.Value(f.js.CreateStream(f.ctx, config))
	time.Sleep(time.Second) // for its first messages
	return func(c *fold.Config) { c.BucketName = "site" }
}

// putImmortal writes keys of another service that outlive the max age.
func (f *plainFleet) putImmortal(keys int) {
	for i := range keys {
		m := &nats.Msg{Subject: fmt.Sprint("$KV.edge.other.", i), Header: nats.Header{"Nats-TTL": {"never"}}}
		testkit.Value(f.js.PublishMsg(f.ctx, m))
	}
}

func TestALatePeerRemovesOnlyTheRowThatItSawDeleted(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.allowTTLs(keptAge)
		f.beginLate(first)
		peer, dir := f.open(f.TempDir()), f.TempDir()
		testkit.Must(f.T, f.open(dir).Close())
		testkit.Must(f.T, peer.Tables.Item.Delete(f.ctx, itemKey("b", 0)))
		f.age()

		back := f.open(dir)
		time.Sleep(time.Minute)
		f.wantRows(back, 2)
		if got := back.Status().Unconfirmed; got != 0 {
			f.Errorf("the node has %d unconfirmed rows, want none", got)
		}
	})
}

func TestANewNodeWaitsForTheRowsOfANodeThatBeganLate(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.allowTTLs(keptAge)
		f.beginLate(first)
		dir := f.TempDir()
		keeper := f.open(dir, fold.Join("keeper", nil))
		f.put(keeper, "c", 1, "")
		f.age()
		testkit.Must(f.T, keeper.Close())

		next := f.begin(f.TempDir())
		next.wantWaiting("have kept rows")
		f.open(dir)
		next.wantReleased(4)
	})
}

func TestANodeThatBeganLateEndsItsMarkerOnceItsRowsAreWrittenAgain(t *testing.T) {
	config := fold.BucketConfig{MaxAge: 20 * time.Minute, MarkerTTL: time.Minute}
	withBucket(t, config, func(f *plainFleet, first *itemDB) {
		f.put(first, "a", 3, "")
		time.Sleep(11 * time.Minute)
		f.put(first, "a", 3, "")
		testkit.Must(f.T, first.Close())

		pod := f.open(f.TempDir(), fold.Join("pod", nil))
		time.Sleep(25 * time.Minute)
		f.wantMarkers("item.*.*")
		for range 3 {
			f.put(pod, "a", 3, "")
			time.Sleep(3 * time.Minute)
		}
		f.wantMarkers()
	})
}

// With TTLs, a node asks its peers after any restart in which it has missed an overwrite. It may have the last copy of
// rows that were purged by accident.
func TestANewNodeOnABucketWithTTLsDeniesNoPurgedRow(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.allowTTLs(time.Hour)
		f.put(first, "b", 3, "")
		dir := f.TempDir()
		testkit.Must(f.T, errors.Join(f.open(dir).Close(), first.Close()))
		stream := testkit.Value(f.js.Stream(f.ctx, "KV_edge"))
		testkit.Must(f.T, stream.Purge(f.ctx, jetstream.WithPurgeSubject("$KV.edge.item.b.>")))

		late := f.open(f.TempDir())
		f.put(late, "c", 1, "")
		f.put(late, "c", 1, "")
		time.Sleep(10 * time.Second)
		back := f.open(dir)
		time.Sleep(time.Minute)
		f.wantServed(back, "b", true)
	})
}

// The rows behind the immortal keys are evicted, although the bucket's first revision is before them.
func TestImmortalKeysHideNoEvictionFromANewNode(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.allowTTLs(keptAge)
		f.putImmortal(2)
		f.put(first, "b", 3, "")
		f.age()
		f.allowTTLs(time.Hour)
		f.put(first, "c", 1, "")
		f.wantRows(f.open(f.TempDir()), 7)
	})
}

func TestImmortalKeysHideNoEvictionOnAMirrorWithoutTTLs(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		site := f.addMirror()
		f.open(f.TempDir(), site)
		f.allowTTLs(keptAge)
		f.putImmortal(1)
		f.put(first, "b", 3, "")
		f.age()
		mirror := testkit.Value(f.js.Stream(f.ctx, "KV_site")).CachedInfo().Config
		mirror.MaxAge = time.Hour // so that not even its age gives the immortal key away
		testkit.Value(f.js.UpdateStream(f.ctx, mirror))
		f.put(first, "c", 1, "")
		time.Sleep(time.Second)
		f.wantRows(f.open(f.TempDir(), site), 7)
	})
}

// A limit may have overtaken the first load of such a store, so its oldest row proves nothing about later ones. A purge
// stands in for that here.
func TestAStoreOfThePreviousReleaseDeniesNoRowOfItsFirstLoad(t *testing.T) {
	withPlainFleet(t, "", func(f *plainFleet, first *itemDB) {
		f.beginLate(first)
		whole, withHole := f.TempDir(), f.TempDir()
		testkit.Must(f.T, f.open(whole).Close())
		stream := testkit.Value(f.js.Stream(f.ctx, "KV_edge"))
		testkit.Must(f.T, stream.Purge(f.ctx, jetstream.WithPurgeSubject("$KV.edge.item.b.1")))
		testkit.Must(f.T, f.open(withHole).Close())
		f.giveEarlierRecords(withHole, 6)

		f.age()
		peer := f.open(withHole)
		f.put(peer, "c", 1, "")
		f.age()
		back := f.open(whole)
		time.Sleep(time.Minute)
		f.wantRows(back, 4)
	})
}
