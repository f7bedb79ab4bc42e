package pebblestore

import (
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/typedfold/fold/runtime/store"
)

// list returns the names of the store's files that match a pattern, in which * is Pebble's file number.
func (p *pass) list(pattern string) (map[uint64]string, error) {
	names, err := p.fs.List(p.path)
	prefix, suffix, _ := strings.Cut(pattern, "*")
	files := map[uint64]string{}
	for _, name := range names {
		digits := strings.TrimSuffix(strings.TrimPrefix(name, prefix), suffix)
		n, notNumber := strconv.ParseUint(digits, 10, 64)
		if matches, _ := filepath.Match(pattern, name); matches && notNumber == nil {
			files[n] = name
		}
	}
	return files, err
}

// remove removes files that Pebble no longer needs. It waits for an Export, which may be copying them.
func (p *pass) remove(files map[uint64]string) error {
	return p.betweenCommits(func() error {
		for _, name := range files {
			if err := p.fs.Remove(p.fs.PathJoin(p.path, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
		return removeLeftovers(p.fs, p.path)
	})
}

// removeLogs replaces all write-ahead logs. Pebble keeps old ones to write over them, and the end of the current one may
// be that of an old one.
func (p *pass) removeLogs(ctx context.Context) error {
	logs, err := p.list("*.log")
	if err != nil {
		return err
	}
	if err := p.flush(ctx); err != nil {
		return err
	}
	return p.remove(logs)
}

// awaitRemovals waits until Pebble has removed the sstables that were replaced. An iterator keeps those that it began with.
func (p *pass) awaitRemovals(ctx context.Context) error {
	unused, err := p.list("*.sst")
	if err != nil {
		return err
	}
	for {
		onlyNew := false
		err := p.await(ctx, func(m *pebble.Metrics) (bool, error) {
			onlyNew = m.Table.ZombieCount == 0 && m.Table.ObsoleteCount == 0 && m.Compact.NumInProgress > 0
			err := p.keepUnused(unused)
			return len(unused) == 0, err
		})
		if err != errReader || !onlyNew { // the files of a long compaction are not in use yet
			return err
		}
	}
}

// keepUnused deletes the sstables from the map that are in use or gone.
func (p *pass) keepUnused(files map[uint64]string) error {
	levels, err := p.tables()
	for _, t := range slices.Concat(levels...) {
		delete(files, uint64(t.BackingSSTNum))
	}
	for n, name := range files {
		if _, err := p.fs.Stat(p.fs.PathJoin(p.path, name)); errors.Is(err, os.ErrNotExist) {
			delete(files, n)
		}
	}
	return err
}

// replaceManifest replaces the manifests if the pass has index entries. Those have values in their keys, and a manifest has the
// first and last key of every sstable since it was begun.
func (p *pass) replaceManifest(ctx context.Context) error {
	if len(p.spans.In(store.SpaceIndex)) == 0 {
		return nil
	}
	if err := p.rotateManifest(ctx); err != nil {
		return err
	}
	current := p.log.manifest.Load()
	old, err := p.list("MANIFEST-*")
	if err != nil {
		return err
	}
	for n := range old {
		if n >= current {
			delete(old, n)
		}
	}
	return p.remove(old)
}

const (
	// manifestBytes is the size from which Pebble may begin a new manifest.
	manifestBytes = 128 << 10
	fillerName    = "bulk-filler.tmp"
	fillerBytes   = manifestBytes / 4
)

// rotateManifest makes Pebble begin a new manifest, for which it has no call. It does so once the manifest has manifestBytes and
// more changes than sstables. So this ingests fillers: sstables that delete one long key beyond all spaces. They overlap no
// rows, and Pebble drops them by itself.
func (p *pass) rotateManifest(ctx context.Context) error {
	before := p.log.manifest.Load()
	for i := uint64(0); p.log.manifest.Load() == before; i++ {
		key := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte("\xff\xfffiller"), before), i)
		if i*fillerBytes < manifestBytes {
			key = append(key, make([]byte, fillerBytes)...)
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := p.betweenCommits(func() error { return p.ingestDelete(ctx, key) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *pass) ingestDelete(ctx context.Context, key []byte) error {
	path := p.fs.PathJoin(p.path, fillerName)
	f, err := p.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	t := sstable.NewWriter(objstorageprovider.NewFileWritable(f), p.bulk.options)
	if err := errors.Join(t.Delete(key), t.Close()); err != nil {
		return err
	}
	return p.db.Ingest(context.WithoutCancel(ctx), []string{path})
}
