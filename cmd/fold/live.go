package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/foldhttp"
	"github.com/typedfold/fold/runtime/store"
)

func isArtifact(path string) bool {
	_, err := os.Stat(filepath.Join(path, artifact.ManifestName))
	return err == nil
}

// lockedError adds a hint to the error for a store that is in use and has no socket.
func lockedError(err error) error {
	if errors.Is(err, store.ErrLocked) {
		return &cli.Error{Code: cli.ExitFailed, Err: err,
			Advice: "the node is running without a socket or is still starting, " +
				"or another fold command has the store open: " +
				"try again, or use an export of it; a program opens the socket with foldhttp.Handler"}
	}
	return err
}

// liveCopy is a temporary copy of a store that is in use, or is another user's. It reports the path of that store.
type liveCopy struct {
	store.Store
	path    string
	release func() error
}

func (c *liveCopy) Info() store.Info {
	info := c.Store.Info()
	info.Path = c.path
	return info
}

func (c *liveCopy) Close() error { return errors.Join(c.Store.Close(), c.release()) }

// openOrCopy opens a store with open. If a fold has it open, it opens a *liveCopy instead, which lasts while ctx does.
func openOrCopy(ctx context.Context, path, kind string, open func(path, kind string) (store.Store, error)) (store.Store, error) {
	s, locked := open(path, kind)
	if !errors.Is(locked, store.ErrLocked) {
		return s, locked
	}
	dir, release, err := foldhttp.NewClient(path).Copy(ctx)
	if errors.Is(err, foldhttp.ErrNotServing) {
		return nil, lockedError(locked)
	}
	if err != nil {
		return nil, &cli.Error{Code: cli.ExitFailed, Err: fmt.Errorf("copy the running node: %w", err),
			Advice: "the node may be stopping, or its disk may be full; check fold status and try again"}
	}
	if s, err = open(filepath.Join(dir, artifact.DataName), kind); err != nil {
		return nil, errors.Join(err, release())
	}
	return &liveCopy{Store: s, path: path, release: release}, nil
}
