package fold_test

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/usertest"
	"github.com/typedfold/fold/runtime/foldhttp"
)

// nodeRuns returns a function that starts a node in dir, uses it, and closes it.
func nodeRuns(t *testing.T, dir string, opts ...fold.Option) func() error {
	opts = append(opts, foldtest.Shared(), fold.Logger(slog.New(slog.DiscardHandler)))
	runs := 0
	return func() error {
		ctx := testkit.Context(t)
		db, err := fold.Open(ctx, nil, dir, routesv1fold.Edge, opts...)
		if err != nil {
			return err
		}
		if runs++; runs > 1 && !db.Status().Resumed {
			t.Errorf("run %d did not use the store", runs)
		}
		_, putErr := db.Tables.Route.Put(ctx, &routesv1.Route{Tenant: "acme", Domain: "a.example", Origin: "web:80"})
		_, exportErr := db.Export(ctx, fmt.Sprint(dir, ".export", runs))
		_, socketErr := foldhttp.NewClient(dir).Status(ctx)
		return errors.Join(putErr, exportErr, socketErr, db.Close())
	}
}

func TestADeniedOpenNamesTheOwnerAndARemedy(t *testing.T) {
	for _, opt := range []fold.Option{nil, fold.Overlap()} {
		dir := filepath.Join(usertest.Volume(t), "store")
		run := nodeRuns(t, dir, opt)
		usertest.As(t, usertest.First, func() { testkit.Must(t, run()) })
		for _, pattern := range []string{".", "LOCK", "MANIFEST-*", "OPTIONS-*", "*.log", "*.sst"} {
			paths := testkit.Value(filepath.Glob(filepath.Join(dir, pattern)))
			usertest.CheckDenied(t, paths[len(paths)-1], run)
		}
	}
}

func TestANodeOfAnotherUserWorksThroughTheGroup(t *testing.T) {
	usertest.NeedRoot(t)
	volume := usertest.Volume(t)
	run := nodeRuns(t, filepath.Join(volume, "store"), fold.Overlap())
	for _, user := range []int{usertest.First, usertest.Second, usertest.Second, usertest.First} {
		usertest.Mount(t, volume)
		usertest.As(t, user, func() { testkit.Must(t, run()) })
	}
}

// openRoutes opens a node, and writes a row.
func openRoutes(t *testing.T, dir string, opts ...fold.Option) *fold.DB[routesv1fold.EdgeTables] {
	t.Helper()
	db, err := fold.Open(testkit.Context(t), nil, dir, routesv1fold.Edge, opts...)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = db.Close() })

	route := &routesv1.Route{Tenant: "acme", Domain: "a.example", Origin: "web:80"}
	_, err = db.Tables.Route.Put(testkit.Context(t), route)
	testkit.Must(t, err)
	return db
}

// checkOwners checks that all in a volume belongs to First. A running node needs a moment to give a new file away.
func checkOwners(t *testing.T, volume, when string) {
	t.Helper()
	var others []string
	for ctx := testkit.Context(t); ctx.Err() == nil; {
		others = nil
		_ = filepath.WalkDir(volume, func(path string, _ fs.DirEntry, _ error) error {
			info, err := os.Lstat(path) // the node may have removed it
			if err == nil && path != volume && info.Sys().(*syscall.Stat_t).Uid != usertest.First {
				others = append(others, path)
			}
			return nil
		})
		if len(others) == 0 {
			return
		}
	}
	t.Fatalf("%s: got files of root, want none: %q", when, others)
}

func TestACheckAsRootLeavesAllFilesToTheService(t *testing.T) {
	usertest.NeedRoot(t)
	for name, service := range map[string]struct {
		starts      int
		stopped     bool
		rootsVolume bool
	}{
		"never started":               {},
		"stopped":                     {starts: 1, stopped: true},
		"running":                     {starts: 1},
		"running in the second place": {starts: 2},
		"running on a mount point":    {starts: 2, rootsVolume: true},
	} {
		t.Run(name, func(t *testing.T) {
			volume := usertest.Volume(t)
			dir := filepath.Join(volume, "state", "store")
			if service.rootsVolume {
				dir = volume
				testkit.Must(t, os.Chown(volume, 0, -1))
			}
			opts := []fold.Option{foldtest.Shared(), fold.Overlap(), fold.Logger(slog.New(slog.DiscardHandler))}

			var running *fold.DB[routesv1fold.EdgeTables]
			reload := func() {
				next := openRoutes(t, dir, opts...)
				if running != nil {
					testkit.Must(t, running.Close())
				}
				running = next
			}
			usertest.As(t, usertest.First, func() {
				for range service.starts {
					reload()
				}
				if service.stopped {
					testkit.Must(t, running.Close())
				}
			})

			// What an open node has on disk is what a killed one leaves.
			check := openRoutes(t, dir, opts...)
			_, release, err := foldhttp.NewClient(check.Status().Store.Path).Copy(testkit.Context(t))
			testkit.Must(t, err)
			checkOwners(t, volume, "during the check")
			testkit.Must(t, release())

			usertest.As(t, usertest.First, reload)
			testkit.Must(t, check.Close())
			checkOwners(t, volume, "after the check")

			usertest.As(t, usertest.First, func() {
				testkit.Must(t, running.Close())
				if db := openRoutes(t, dir, opts...); !db.Status().Resumed {
					t.Error("the service loaded its rows again, want it to use its store")
				}
			})
		})
	}
}

func TestRootKeepsItsNewStoreUnlessItMayOverlap(t *testing.T) {
	usertest.NeedRoot(t)

	for want, opt := range map[int]fold.Option{0: nil, usertest.First: fold.Overlap()} {
		var log testkit.Log
		dir := filepath.Join(usertest.Volume(t), "state", "store")
		db := openRoutes(t, dir, foldtest.Shared(), opt, fold.Logger(slog.New(slog.NewTextHandler(&log, nil))))
		testkit.Must(t, db.Close())

		for _, path := range []string{filepath.Dir(dir), dir, dir + "/LOCK", dir + "/origin"} {
			if got := usertest.OwnerOf(path); got != want {
				t.Errorf("%s belongs to user %d, want %d", path, got, want)
			}
		}

		if got := strings.Contains(log.String(), "the new store belongs to"); got != (want != 0) {
			t.Errorf("a store of user %d: got a warning %t, want %t:\n%s", want, got, !got, log.String())
		}
	}
}
