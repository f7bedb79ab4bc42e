package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	natsserver "github.com/nats-io/nats-server/v2/server"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/sys/fileowner"
)

const lockName = "LOCK"

// dataFolder is the locked folder of an embedded server.
type dataFolder struct {
	dir  string
	lock io.Closer
	heir *fileowner.Heir // nil unless root serves from the folder of another user
	log  *slog.Logger
}

// openDataFolder creates the folder if needed, and locks it.
func openDataFolder(dir string, log *slog.Logger) (_ *dataFolder, err error) {
	d := &dataFolder{dir: dir, heir: fileowner.HeirOf(dir), log: log}
	failed := func(err error) error { return fmt.Errorf("data folder: %w", fileowner.Explain(err, dir)) }
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, failed(err)
	}
	switch d.lock, err = vfs.Default.Lock(filepath.Join(dir, lockName)); {
	case errors.As(err, new(*fs.PathError)):
		return nil, failed(err)
	case err != nil:
		return nil, &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("lock %s: %w", dir, err),
			Advice: "another nova serve is using this folder; choose another with --data"}
	}
	if err := d.checkAccess(); err != nil {
		return nil, errors.Join(failed(err), d.lock.Close())
	}
	if d.heir != nil {
		log.Warn("the data folder belongs to another user, who gets root's files only after a clean stop",
			"dir", dir, "owner", d.heir.User.String())
	}
	return d, nil
}

// checkAccess fails if a file of the streams is denied. The server would start without that file's stream or records.
func (d *dataFolder) checkAccess() error {
	streams := filepath.Join(d.dir, natsserver.JetStreamStoreDir)
	if err := os.MkdirAll(streams, 0o700); err != nil {
		return err
	}
	return filepath.WalkDir(streams, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var f *os.File
			if f, err = os.OpenFile(path, os.O_RDWR, 0); err == nil {
				err = f.Close()
			}
		}
		if errors.Is(err, fs.ErrPermission) && filepath.Base(path) != "lost+found" {
			return err
		}
		return nil // the server deals with all else
	})
}

// Close gives root's files to the folder's owner, and unlocks the folder.
func (d *dataFolder) Close() error {
	if d.heir != nil {
		for _, name := range []string{natsserver.JetStreamStoreDir, lockName} { // closing the last one ends the lock
			if err := d.heir.Give(filepath.Join(d.dir, name)); err != nil {
				d.log.Warn("files of root stay in the data folder", "err", err)
			}
		}
	}
	return d.lock.Close()
}
