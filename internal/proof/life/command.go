package life

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/testkit/natstest"
)

// buildFold compiles the fold command, unless one was given. The working directory must be within the module.
func (w *world) buildFold(ctx context.Context) error {
	if w.Fold != "" {
		return nil
	}
	w.Fold = filepath.Join(w.dir, dataDir, "fold")
	build := exec.CommandContext(ctx, "go", "build", "-ldflags=-s -w", "-o", w.Fold, "github.com/typedfold/fold/cmd/fold")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the fold command: %w: %s", err, out)
	}
	return nil
}

// fold runs the fold command and returns its standard output. With a user, it connects to the servers as that user.
func (w *world) fold(ctx context.Context, user string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, w.Fold, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "NATS_") })
	if user != "" {
		cmd.Args = append(cmd.Args, "--no-context", "--server", w.urls, "--user", user)
		cmd.Env = append(cmd.Env, "NATS_PASSWORD="+w.password)
	}
	var stderr bytes.Buffer
	cmd.Stderr, cmd.SysProcAttr = &stderr, natstest.DieWithParent()
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("fold %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(append(out, stderr.Bytes()...)))
		w.logf("  %.300s", strings.Join(strings.Fields(err.Error()), " "))
	}
	return out, err
}
