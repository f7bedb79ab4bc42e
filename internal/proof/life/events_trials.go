package life

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// trialLane has the events of package trial. They need no fleet.
var trialLane = trials(
	"overwrite a write on its way", "write a large batch", "fail a derived value", "fail a call of Reconcile",
	"purge a marker", "expire a cursor", "re-create a bucket", "add a table", "fill a disk", "open a store twice",
	"stop a slow leader", "silence a leader", "elect a node that is behind", "silence an owner", "roll out an enum value",
	"forget a strict node", "replace every node",
)

func trials(names ...string) (lane []event) {
	for _, name := range names {
		lane = append(lane, event{name, func(ctx context.Context, w *world, _ choice) error {
			err := w.runTrial(ctx, name)
			if err != nil && ctx.Err() == nil { // a request can time out on a busy machine; the records of both runs are judged
				w.logf("  once more: %v", err)
				err = w.runTrial(ctx, name)
			}
			return err
		}})
	}
	return lane
}

// runTrial starts a server, and this program again as a trial.
func (w *world) runTrial(ctx context.Context, name string) error {
	id := fmt.Sprint("trial-", w.serial.Add(1))
	w.logf("%s: %s", id, name)
	s := &server{name: id + "-server"}
	err := w.startServerWith(ctx, s, "")
	if s.process != nil {
		defer s.kill()
	}
	if err != nil {
		return err
	}
	config, err := json.Marshal(record.TrialConfig{
		Name: name, Process: id, Server: "nats://" + s.clientAddr(), Fold: w.Fold,
		Stores: filepath.Join(w.dir, dataDir, id), Records: filepath.Join(w.dir, recordsDir),
	})
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), record.TrialEnv+"="+string(config))
	p, err := startProcess(id, cmd, w.logOf(id), func(error) {})
	if err != nil {
		return err
	}
	if err := p.Wait(); err != nil {
		return fmt.Errorf("%s has failed (%w); see %s", id, err, w.logOf(id))
	}
	return nil
}
