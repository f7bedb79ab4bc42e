package storedir

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/task"
)

const checkFilesEvery = 10 * time.Second

// watchFiles reports a store whose files are removed while it is open, as by a cleanup job. Reads and commits can go on
// for a long time after that, but a restart finds nothing. Pebble keeps its lock file open, and never replaces it.
func watchFiles(g *task.Group, dir string) {
	lock, _ := filepath.Abs(filepath.Join(dir, "LOCK")) // after an error, Stat fails too
	held, err := os.Stat(lock)
	if err != nil { // the store is in memory
		return
	}
	check := func(context.Context) (task.Next, error) {
		var removed error
		if now, err := os.Stat(lock); errors.Is(err, os.ErrNotExist) || err == nil && !os.SameFile(now, held) {
			removed = fmt.Errorf("the files in %s were removed, so the node's rows would not survive a restart", dir)
		}
		g.Failures.Report(failure.Store, removed)
		return task.After(checkFilesEvery), nil
	}
	g.Add(task.Task{Name: "check store's files", Do: check, Delay: checkFilesEvery})
}
