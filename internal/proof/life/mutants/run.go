package mutants

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/typedfold/fold/internal/testkit"
)

// Build compiles the programs life and fold with all faults into dir. The working directory must be the module's root.
func Build(ctx context.Context, dir string) error {
	if err := writeOverlay(dir); err != nil {
		return err
	}
	build := exec.CommandContext(ctx, "go", "build", "-overlay", overlayIn(dir), "-ldflags=-s -w", "-o", dir, "./internal/proof/life/cmd/life", "./cmd/fold")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the mutants: %w\n%s", err, out)
	}
	return nil
}

// Catch switches the fault on in the programs of Build, and says how it was caught. It returns an error if the fault was not
// caught, or only for another reason.
func (m Mutant) Catch(ctx context.Context, dir string) (how string, err error) {
	if m.Test != "" {
		return m.catchByTest(ctx, dir)
	}
	finding, progress, err := m.run(ctx, filepath.Join(dir, "life"), "-fold", filepath.Join(dir, "fold"), "-event", m.Event, "-expect", m.Check)
	if err != nil {
		return "", fmt.Errorf("%w\n%s%s", err, progress, finding)
	}
	return m.Check + ": " + strings.TrimSpace(finding), nil
}

func (m Mutant) catchByTest(ctx context.Context, dir string) (string, error) {
	out, stderr, err := m.run(ctx, "go", "test", "-overlay", overlayIn(dir), "-vet=off", "-count=1", "-failfast", "-run", "^"+m.Test+"$", "./"+m.Package)
	_, failure, _ := strings.Cut(out, "--- FAIL: "+m.Test)
	for line := range strings.Lines(failure) {
		if err != nil && strings.Contains(line, m.Check) {
			return fmt.Sprintf("not by a life, but by %s of %s: %.200s", m.Test, m.Package, strings.TrimSpace(line)), nil
		}
	}
	return "", fmt.Errorf("%s has not failed with %q\n%s%s", m.Test, m.Check, stderr, out)
}

func (m Mutant) run(ctx context.Context, program string, args ...string) (stdout, stderr string, err error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var log bytes.Buffer
	cmd.Env, cmd.Stderr = append(os.Environ(), switchEnv+"="+m.Name, testkit.LongVariable+"=1"), &log
	out, err := cmd.Output()
	return string(out), log.String(), err
}
