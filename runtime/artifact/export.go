package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// ExportOptions configure an export. The zero value is ready to use.
type ExportOptions struct {
	// Created is the time recorded in the manifest. Zero means now.
	Created time.Time

	steps steps
}

// Export atomically writes the store as an artifact to dir, which must be absent or empty and whose
// parent must exist. Put dir on the store's file system, so that Pebble's files are linked instead
// of copied. Apply must not run meanwhile; use Begin for a shorter pause.
func Export(ctx context.Context, s store.Store, dir string, o ExportOptions) (Manifest, error) {
	p, err := Begin(dir, o)
	if err != nil {
		return Manifest{}, err
	}
	err = p.Checkpoint(ctx, s)
	var m Manifest
	if err == nil {
		m, err = p.Finish(ctx)
	}
	return m, errors.Join(err, p.Abort())
}

// Pending is an export in progress. It is not safe for concurrent use.
type Pending struct {
	stage   *stage
	created time.Time
	kind    store.Kind
	cursor  kv.Cursor
}

// Begin starts an export by creating a staging directory next to dir. The caller must call Abort,
// even after Finish.
func Begin(dir string, o ExportOptions) (*Pending, error) {
	s, err := newStage(dir, o.steps)
	if err != nil {
		return nil, fmt.Errorf("export to %s: %w", dir, fileowner.Explain(markDiskFull(err)))
	}
	p := &Pending{stage: s, created: o.Created}
	if err := fileowner.Mkdir(s.new()); err != nil {
		return nil, errors.Join(p.failed(err), s.remove())
	}
	return p, nil
}

// Checkpoint exports the store's files. It is the only step during which Apply must not run, and
// the last that uses the store.
func (p *Pending) Checkpoint(ctx context.Context, s store.Store) error {
	err := p.stage.step.at("checkpoint")
	if err == nil {
		p.kind, p.cursor = s.Kind(), s.Cursor()
		err = s.Export(ctx, filepath.Join(p.stage.new(), DataName))
	}
	return p.failed(err)
}

// Finish erases purged values from the checkpoint, verifies its cursor and rows, hashes its files, and renames it to the destination. On
// error, no artifact is created.
func (p *Pending) Finish(ctx context.Context) (Manifest, error) {
	m, err := p.finish(ctx)
	if err != nil {
		return Manifest{}, p.failed(err)
	}
	return m, nil
}

// Abort removes the staging directory, but not a finished artifact. It may be called at any time,
// and more than once.
func (p *Pending) Abort() error { return p.failed(p.stage.remove()) }

func (p *Pending) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("export to %s: %w", p.stage.dest, fileowner.Explain(markDiskFull(err)))
}

func (p *Pending) finish(ctx context.Context) (Manifest, error) {
	s := p.stage
	if err := s.step.at("verify"); err != nil {
		return Manifest{}, err
	}
	m, err := verifyExport(ctx, p.kind, filepath.Join(s.new(), DataName))
	if err != nil {
		return m, err
	}
	if m.Cursor != p.cursor {
		return m, invalid(s.dest, "the copy opens at cursor %v, the store is at %v", m.Cursor, p.cursor)
	}
	if m.Created = p.created; m.Created.IsZero() {
		m.Created = time.Now()
	}
	if m.Files, err = s.hashAll(ctx); err != nil {
		return m, err
	}
	says := m
	if m, err = says.sealed(); err != nil {
		return m, err
	}
	if d := differs(&m, &says); d != "" { // a string that JSON cannot represent
		return m, invalid(s.dest, "%s", d)
	}
	if err := s.writeManifest(s.new(), &m); err != nil {
		return m, err
	}
	if err := s.syncTree(s.new()); err != nil {
		return m, err
	}
	return m, s.publish(s.new())
}

// verifyExport is inspectExport, and also reads every row. The hash of a file would cover its damage, and pass it on as valid.
func verifyExport(ctx context.Context, k store.Kind, dir string) (Manifest, error) {
	s, err := openErased(ctx, k, dir)
	if err != nil {
		return Manifest{}, err
	}
	m, err := metadataOf(s)
	if err == nil {
		err = layout.Scan(ctx, s)
	}
	return m, errors.Join(err, s.Close())
}

// openErased opens an export, after erasing the purged values that its store had not erased yet. Doing that in the copy holds up
// no commit, and waits for no reader.
func openErased(ctx context.Context, k store.Kind, dir string) (store.Store, error) {
	s, err := k.Open(dir)
	if err != nil {
		return nil, err
	}
	q := capability.Of(s).Erasures
	if q == nil || q.Closed == nil || !q.Pending() {
		return s, nil
	}
	if err := s.Close(); err != nil {
		return nil, err
	}
	if err := q.Closed(ctx); err != nil {
		return nil, err
	}
	return k.Open(dir)
}

// inspectExport opens the exported store in dir and returns its metadata.
func inspectExport(k store.Kind, dir string) (Manifest, error) {
	s, err := k.Open(dir)
	if err != nil {
		return Manifest{}, err
	}
	m, err := metadataOf(s)
	return m, errors.Join(err, s.Close())
}

// hashers is how many files of an export are hashed and synced at once: two, so that one hashes while another syncs.
const hashers = 2

// hashAll hashes and syncs the export's files. The staged store must not be opened afterwards.
func (s *stage) hashAll(ctx context.Context) ([]File, error) {
	root, err := os.OpenRoot(s.new())
	if err != nil {
		return nil, err
	}
	defer root.Close()
	var files []File
	err = fs.WalkDir(root.FS(), DataName, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files = append(files, File{Path: name})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	group, hashing := errgroup.WithContext(ctx)
	group.SetLimit(hashers)
	for i := 0; i < len(files) && hashing.Err() == nil; i++ {
		group.Go(func() (err error) {
			files[i], err = s.hashFile(hashing, root, files[i].Path)
			return err
		})
	}
	err = group.Wait()
	return files, cmp.Or(context.Cause(ctx), err)
}

func (s *stage) hashFile(ctx context.Context, root *os.Root, name string) (File, error) {
	if err := s.step.at("hash"); err != nil {
		return File{}, err
	}
	file, info, err := openRegular(root, name)
	if err != nil {
		return File{}, err
	}
	defer file.Close()
	f := File{Path: name, Size: info.Size()}
	if f.Hash, err = copyHashed(ctx, io.Discard, file, f.Size); err == nil {
		err = s.syncFile(file)
	}
	if err != nil {
		return f, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}
