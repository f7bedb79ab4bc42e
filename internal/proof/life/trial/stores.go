package trial

import (
	"errors"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/nats-io/nats.go/jetstream"
	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/internal/proof/life/record"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v1/lifev1fold"
	lifev2 "github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v2"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/life/v2/lifev2fold"
)

// fillStore leaves the store "node" closed, with the rows a and b.
func (t *trial) fillStore() {
	t.put("a", "old")
	t.put("b", "old")
	t.must(t.open("node").Close())
}

// purgeMarker deletes a row while the node is down, and purges the marker.
func purgeMarker(t *trial) {
	t.fillStore()
	t.must(t.bucket.Delete(t.ctx, key("b").String()))
	t.put("c", "new")
	t.must(t.stream().Purge(t.ctx, jetstream.WithPurgeSubject("$KV."+record.Edge+"."+key("b").String())))
	db := t.open("node", onApply(func(events []lifev1fold.ItemEvent) {
		if events[0].Op != fold.OpPut {
			time.Sleep(chance)
		}
	}))
	t.must(db.Sync(t.ctx))
	t.saw(record.AfterPurgedMarker, "kept row %s, deleted row %s", t.read(db, "a"), t.read(db, "b"))
}

// expireCursor has the bucket evict the node's rows while the node is down, and also a value that it has not read.
func expireCursor(t *trial) {
	t.changeBucket(func(c *jetstream.StreamConfig) { c.MaxMsgs, c.Discard = 2, jetstream.DiscardOld })
	t.fillStore()
	t.put("missed", "new")
	t.put("c", "new")
	t.put("b", "new")
	db := t.open("node")
	t.must(db.Sync(t.ctx))
	t.within(patience/4, func() bool { return db.Status().Unconfirmed == 1 || t.read(db, "a") != "old" })
	t.saw(record.AfterExpiry, "evicted row %s, changed row %s, %d unconfirmed", t.read(db, "a"), t.read(db, "b"), db.Status().Unconfirmed)
}

// recreateBucket replaces the bucket while the node is down. The new one grows past the node's cursor.
func recreateBucket(t *trial) {
	t.fillStore()
	t.must(t.js.DeleteKeyValue(t.ctx, record.Edge))
	t.createBucket()
	for range 5 {
		t.put("b", "new")
	}
	db := t.open("node")
	err := db.Sync(t.ctx)
	stopped := errors.Is(err, fold.ErrStopped)
	if !stopped {
		t.must(err)
	}
	a, b := t.read(db, "a"), t.read(db, "b")
	t.must(db.Close())
	db = t.open("node", func(c *fold.Config) { c.Repair.AdoptNewLog = true })
	t.must(db.Sync(t.ctx))
	t.saw(record.AfterNewBucket, "stopped: %t, rows %s and %s, then %s and %s", stopped, a, b, t.read(db, "a"), t.read(db, "b"))
}

// addTable starts the next release on a store whose cursor has passed two values of the new table. One is invalid.
func addTable(t *trial) {
	note, err := proto.Marshal(&lifev2.Note{Id: "1", Author: "ada"})
	t.must(err)
	_, err = t.bucket.Put(t.ctx, "note.1", note)
	t.must(err)
	_, err = t.bucket.Put(t.ctx, "note.2", note) // its ID differs from its key
	t.must(err)
	t.fillStore()
	var added lifev2fold.EdgeTables
	db := t.open("node", fold.Also(lifev2fold.Edge, &added))
	t.must(db.Sync(t.ctx))
	indexed, err := added.Note.CountByAuthor(t.ctx, "ada")
	t.must(err)
	t.saw(record.AfterNewTable, "row %s, %d in the index, %d rejected", t.read(db, "a"), indexed, db.Status().RejectedKeys)
}

// disk reports little free space while low is set.
type disk struct {
	vfs.FS
	low atomic.Bool
}

func (d *disk) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	usage, err := d.FS.GetDiskUsage(path)
	if d.low.Load() {
		usage.AvailBytes = 1 << 20
	}
	return usage, err
}

// fillDisk changes a row while the disk is nearly full, and then makes room.
func fillDisk(t *trial) {
	const spaceIsKnownFor = time.Second
	t.put("a", "old")
	d := &disk{FS: vfs.Default}
	db := t.open("node", func(c *fold.Config) { c.Store.FS = d })
	d.low.Store(true)
	time.Sleep(2 * spaceIsKnownFor)
	t.put("a", "new")
	t.until("an attempt to commit", func() bool { return db.Status().Failures > 0 || t.read(db, "a") == "new" })
	whileFull := t.read(db, "a")
	d.low.Store(false)
	t.within(patience/2, func() bool { return t.read(db, "a") == "new" })
	t.saw(record.OnAFullDisk, "row %s, then %s", whileFull, t.read(db, "a"))
}

// openTwice opens a store that is in use, without fold.Overlap.
func openTwice(t *trial) {
	t.put("a", "old")
	db := t.open("node")
	_, err := fold.Open(t.ctx, t.connect(), filepath.Join(t.Stores, "node"), lifev1fold.Edge)
	refused := err != nil && strings.Contains(err.Error(), "open already")
	if !refused {
		t.must(err)
	}
	t.saw(record.OnASecondOpen, "refused: %t, row %s", refused, t.read(db, "a"))
}
