package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/fileowner"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// defaultMinFree is the disk space that an import leaves free, so that a fold can keep writing.
const defaultMinFree = 256 << 20

// Options select which artifacts are accepted.
type Options struct {
	// Kinds lists the accepted store implementations. At least one is required.
	Kinds []store.Kind
	// Bucket, Scope and Log, if set, must be recorded in the artifact and match. Log is the log's
	// creation time in Unix nanoseconds.
	Bucket string
	Scope  *kv.Scope
	Log    int64
	// MaxBytes limits the total size of the files. 0 means no limit.
	MaxBytes int64
	// MinFreeBytes is the disk space that must remain free. The default is 256 MiB; negative
	// disables the check.
	MinFreeBytes int64
	// Resume, if set, is a directory on the destination's file system in which Unpack and ImportPacked keep links to
	// the files that have arrived. A later call skips those. It removes all other files there, and the caller removes
	// the directory.
	Resume string

	steps steps
}

// Validate returns an error if an option is invalid.
func (o *Options) Validate() error {
	if len(o.Kinds) == 0 {
		return errors.New("artifact: Options.Kinds is empty")
	}
	if o.MaxBytes < 0 {
		return fmt.Errorf("artifact: Options.MaxBytes %d is negative", o.MaxBytes)
	}
	return nil
}

// kind returns the artifact's store kind, or an error if the options reject the artifact.
func (o *Options) kind(m *Manifest) (store.Kind, error) {
	for _, k := range o.Kinds {
		if k.Backend != m.Backend {
			continue
		}
		if !k.Reads(m.Format) {
			return k, invalidFor(store.ErrFormat, ManifestName, "%s files of format %q", m.Backend, m.Format)
		}
		return k, o.expects(m)
	}
	return store.Kind{}, invalidFor(store.ErrFormat, ManifestName, "backend %q is not among the accepted kinds", m.Backend)
}

func (o *Options) expects(m *Manifest) error {
	switch {
	case m.Schema < 3 && (o.Bucket != "" || o.Log != 0):
		return invalidFor(ErrUnexpected, ManifestName, "schema %d records no bucket or log; leave Options.Bucket and Options.Log unset to accept it", m.Schema)
	case o.Bucket != "" && m.Bucket != o.Bucket:
		return invalidFor(ErrUnexpected, ManifestName, "bucket %q, not %q", m.Bucket, o.Bucket)
	case o.Scope != nil && (!m.HasScope || m.Scope.String() != o.Scope.String()):
		return invalidFor(ErrUnexpected, ManifestName, "scope %s, not %v", scopeText(m), o.Scope)
	case o.Log != 0 && m.Log.CreatedUnixNano != o.Log:
		return invalidFor(ErrUnexpected, ManifestName, "log created at %d, not at %d", m.Log.CreatedUnixNano, o.Log)
	case o.MaxBytes > 0 && m.Size() > o.MaxBytes:
		return invalidFor(ErrTooLarge, ManifestName, "files total %d bytes, the limit is %d", m.Size(), o.MaxBytes)
	}
	return nil
}

// fits refuses files that the disk has no room for.
func (o *Options) fits(m *Manifest, dir string) error {
	kept := keptFiles(o.Resume).prune(m)
	least := uint64(defaultMinFree)
	switch {
	case o.MinFreeBytes < 0:
		return nil
	case o.MinFreeBytes > 0:
		least = uint64(o.MinFreeBytes)
	}
	free, total := disk.Space(dir)
	if need := uint64(m.Size() - kept); total > 0 && (free < least || free-least < need) {
		return fmt.Errorf("%w: the artifact has %d bytes, %s has %d free, of which %d must stay free", store.ErrDiskFull, need, dir, free, least)
	}
	return nil
}

// Import verifies the artifact in dir and copies its store to dest, ready for the store's Open.
// dest must be absent or empty, and its parent must exist. After an error or a crash, dest is
// unchanged. An *InvalidError means that the artifact is unusable; other errors may be transient.
func Import(ctx context.Context, dir, dest string, o Options) (Manifest, error) {
	m, err := importFolder(ctx, dir, dest, o)
	if err != nil {
		return Manifest{}, fmt.Errorf("import %s: %w", dir, fileowner.ExplainArtifact(markDiskFull(err), dir))
	}
	return m, nil
}

func importFolder(ctx context.Context, dir, dest string, o Options) (Manifest, error) {
	root, m, err := openFolder(dir)
	if err != nil {
		return m, err
	}
	defer root.Close()
	in := importer{m: &m, o: &o}
	return m, in.run(ctx, dest, func(into *os.Root) error {
		if err := checkNames(ctx, root, &m); err != nil {
			return err
		}
		for _, f := range m.Files {
			if err := in.take(into, f, func(w io.Writer) error { return copyVerified(ctx, w, root, f) }); err != nil {
				return err
			}
		}
		return nil
	})
}

// Verify runs Import's checks on the artifact in dir, opening it in place and read-only.
func Verify(ctx context.Context, dir string, o Options) (Manifest, error) {
	m, err := verify(ctx, dir, o)
	if err != nil {
		return Manifest{}, fmt.Errorf("verify %s: %w", dir, fileowner.ExplainArtifact(err, dir))
	}
	return m, nil
}

func verify(ctx context.Context, dir string, o Options) (Manifest, error) {
	if err := o.Validate(); err != nil {
		return Manifest{}, err
	}
	root, m, err := openFolder(dir)
	if err != nil {
		return m, err
	}
	defer root.Close()
	k, err := o.kind(&m)
	if err != nil {
		return m, err
	}
	if err := checkNames(ctx, root, &m); err != nil {
		return m, err
	}
	for _, f := range m.Files {
		if err := copyVerified(ctx, io.Discard, root, f); err != nil {
			return m, err
		}
	}
	return m, verifyStore(k, &m, filepath.Join(dir, DataName))
}

// verifyStore opens the hash-checked store in dir and compares its metadata with the manifest.
func verifyStore(k store.Kind, m *Manifest, dir string) error {
	has, err := inspectExport(k, dir)
	if isExhausted(err) {
		return fmt.Errorf("open the copy: %w", err)
	}
	if err != nil {
		return invalidFor(err, DataName, "the store does not open")
	}
	if d := differs(m, &has); d != "" {
		return invalid(DataName, "%s", d)
	}
	return nil
}

// importer copies one artifact's files to a destination.
type importer struct {
	m     *Manifest
	o     *Options
	stage *stage
	syncs *fileSyncer
	// whole makes the destination an artifact instead of a bare store.
	whole bool
}

// run calls fill to write the files to a staging directory, verifies them, and renames to dest.
func (in *importer) run(ctx context.Context, dest string, fill func(into *os.Root) error) (err error) {
	if err := in.o.Validate(); err != nil {
		return err
	}
	if len(in.m.raw) == 0 {
		return invalid(ManifestName, "the Manifest was not returned by Parse")
	}
	k, err := in.o.kind(in.m)
	if err != nil {
		return err
	}
	if in.stage, err = newStage(dest, in.o.steps); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.stage.remove()) }()
	s := in.stage
	if err := in.o.fits(in.m, s.dir); err != nil {
		return err
	}
	if err := in.fill(fill); err != nil {
		return err
	}
	if err := s.syncTree(s.new()); err != nil {
		return err
	}
	if err := s.step.at("verify"); err != nil {
		return err
	}
	data := filepath.Join(s.new(), DataName)
	if err := verifyStore(k, in.m, data); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if in.whole {
		return s.publish(s.new())
	}
	return s.publish(data)
}

func (in *importer) fill(fill func(into *os.Root) error) error {
	if err := fileowner.Mkdir(in.stage.new()); err != nil {
		return err
	}
	into, err := os.OpenRoot(in.stage.new())
	if err != nil {
		return err
	}
	defer into.Close()
	in.syncs = newFileSyncer(in.stage)
	err = fill(into)
	failed := in.syncs.end()
	if err == nil {
		err = failed
	}
	if err != nil || !in.whole {
		return err
	}
	return in.stage.writeManifest(in.stage.new(), in.m)
}

// take creates f, fills it with write, and syncs it in the background. write must verify the bytes.
func (in *importer) take(into *os.Root, f File, write func(io.Writer) error) error {
	if err := in.stage.step.at("file"); err != nil {
		return err
	}
	if err := into.MkdirAll(path.Dir(f.Path), 0o700); err != nil {
		return err
	}
	fileowner.Inherit(filepath.Join(into.Name(), path.Dir(f.Path)))
	file, err := into.OpenFile(f.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	fileowner.Inherit(filepath.Join(into.Name(), f.Path))
	if err := write(file); err != nil {
		return errors.Join(err, file.Close())
	}
	return in.syncs.add(file)
}
