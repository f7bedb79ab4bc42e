package storedir

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/task"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// origin says where a store's rows came from. Its file has two lines: the origin as JSON, and the CRC-32 of that.
type origin struct {
	// Log is the log's creation time, and Revision the store's cursor.
	Log      int64  `json:"log,string"`
	Revision uint64 `json:"revision,string"`
	// Durable is a revision that the store has synced.
	Durable uint64 `json:"durable,string"`
	// Sampled is the revision of the last message that was applied, and Written its server time.
	Sampled uint64 `json:"sampled,string"`
	Written int64  `json:"written,string"`
	// Evicted is the cursor's SeenEvicting.
	Evicted bool `json:"evicted,omitempty"`
	// Doubt is the revision up to which the store may lack evicted updates.
	Doubt   uint64 `json:"doubt,string,omitempty"`
	Mirror  bool   `json:"mirror,omitempty"`
	HasRows bool   `json:"has_rows,omitempty"`
	// Expired is that of layout.Facts.
	Expired layout.Expired `json:"expired,omitempty"`
	// Transient is true if all rows were owned or expiring at Revision.
	Transient bool `json:"transient,omitempty"`
	// Stage is set while a store is replaced. The other fields then describe the new one.
	Stage string `json:"stage,omitempty"`
}

const (
	stageMoving = "moving" // some of the old files may be left
	stageMoved  = "moved"  // the new store may lack its first commit
)

// loaded reports whether the store, or the one that it replaces, has anything to lose.
func (o origin) loaded() bool { return o.Revision > 0 || o.HasRows || o.Stage != "" }

func (o origin) cursor() kv.Cursor {
	c := kv.CursorAt(o.Revision)
	c.SeenEvicting = o.Evicted
	return c
}

func (o origin) identity() kv.LogIdentity {
	i := kv.LogIdentity{CreatedUnixNano: o.Log}
	if o.Sampled != 0 {
		i.Samples = []kv.Sample{{Revision: o.Sampled, UnixNano: o.Written}}
	}
	return i
}

func originFrom(f layout.Facts) origin {
	last := f.LastMessage()
	return origin{
		Log: f.Log.CreatedUnixNano, Revision: f.Cursor.Revision(), Sampled: last.Revision, Written: last.UnixNano,
		Evicted: f.Cursor.SeenEvicting, Doubt: layout.Doubt(f.Audit), Mirror: f.Mirror, Transient: f.Transient,
		Expired: f.Expired,
	}
}

func originOf(s store.Store) (origin, error) {
	snap, err := s.Snapshot()
	if err != nil {
		return origin{}, err
	}
	facts, factsErr := layout.ReadFacts(snap, snap.Cursor())
	o := originFrom(facts)
	o.HasRows, err = store.HasAny(snap, store.SpaceData)
	o.Durable = min(s.Durable().Revision(), o.Revision)
	return o, errors.Join(factsErr, err, snap.Close())
}

func withChecksum(line []byte) []byte {
	return fmt.Appendf(nil, "%s\n%08x\n", line, crc32.ChecksumIEEE(line))
}

// readOrigin returns false if the file is missing or damaged.
func (d Dir) readOrigin() (o origin, ok bool) {
	text, _ := d.read(layout.OriginFile)
	line, _, _ := bytes.Cut(text, []byte("\n"))
	if !bytes.Equal(text, withChecksum(line)) || json.Unmarshal(line, &o) != nil {
		return origin{}, false
	}
	return o, true
}

// writeOrigin replaces the file atomically and durably.
func (d Dir) writeOrigin(o origin) error {
	line, _ := json.Marshal(o) // of numbers and strings
	temp := d.join(layout.OriginFile + ".tmp")
	f, err := d.fs.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	d.makePrivate(temp)
	_, err = f.Write(withChecksum(line))
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := d.fs.Rename(temp, d.join(layout.OriginFile)); err != nil {
		return err
	}
	return d.sync(d.path)
}

// recordEvery is how far the file may be behind the store.
const recordEvery = 5 * time.Second

// Record writes the origin of the open store s, and adds a task that keeps it up to date. g is the group of the store's fold.
func (d Dir) Record(g *task.Group, s store.Store) {
	last, exists := d.readOrigin()
	record := func() (final bool) {
		// After a failure the older origin stays, and the next call tries again. Commits report a failing disk.
		o, err := originOf(s)
		if err != nil || (o != last || !exists) && d.writeOrigin(o) != nil {
			return false
		}
		last, exists = o, true
		return o.Durable == o.Revision // no signal follows a sync
	}
	record()
	g.Add(task.Task{
		Name: "record origin", Wake: []*task.Signal{&g.Committed, &g.Changed}, Delay: recordEvery,
		Do: func(context.Context) (task.Next, error) {
			if !record() {
				return task.After(recordEvery), nil
			}
			return task.Next{}, nil
		},
		Finish: func() {
			_ = s.Sync(context.Background()) // closing the store returns the error
			record()
		},
	})
}

// Begin checks a store that was just opened against its origin.
//
// A store that replaces a damaged one gets its first commit. With the log's identity, its node neither creates the bucket nor
// follows another, also after a crash. With an eviction in its cursor, it restores an artifact.
func (d Dir) Begin(ctx context.Context, s store.Store) error {
	now, err := originOf(s)
	if err != nil {
		return err
	}
	o, exists := d.readOrigin()
	if !exists {
		_ = d.writeOrigin(now) // for damage during the first load; Record tries again
	}
	if o.Stage != stageMoved || o.Log == 0 || now != (origin{}) {
		return lostAll(o, now)
	}
	identity := store.Op{Key: store.MetaKey(store.MetaLog), Value: o.identity().AppendBytes(nil)}
	if err := s.Apply(ctx, &store.Batch{Ops: []store.Op{identity}}, o.cursor()); err != nil {
		return err
	}
	return s.Sync(ctx)
}
