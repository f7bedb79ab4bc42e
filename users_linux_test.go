package fold_test

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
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
