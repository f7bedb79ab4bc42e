package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// containerRoot returns a path that, like /proc/PID/root, leads to dir while its links read as the directory decoy. It goes
// through the descriptor of a removed directory, which needs no privileges.
func containerRoot(t *testing.T, dir, decoy string) string {
	removed, root := filepath.Join(dir, "removed"), filepath.Join(t.TempDir(), "root")
	testkit.Must(t, os.Mkdir(removed, 0o700))
	f, err := os.Open(removed)
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, f.Close()) })
	testkit.Must(t, os.Remove(removed))
	testkit.Must(t, os.Mkdir(filepath.Join(decoy, "child"), 0o700))
	testkit.Must(t, os.Symlink(filepath.Join(decoy, "child"), removed+" (deleted)"))
	testkit.Must(t, os.Symlink(fmt.Sprintf("/proc/%d/fd/%d/..", os.Getpid(), f.Fd()), root))
	return root
}

// inChild runs a command in another process, because a file lock does not keep out the process that holds it.
func (w *world) inChild(t *testing.T, args ...string) string {
	t.Helper()
	c := exec.CommandContext(testkit.Context(t), os.Args[0], "-test.run=^TestVerbsReachAStoreInAnotherContainer$", "--")
	c.Args = append(append(c.Args, args...), "--timeout=1m")
	c.Env = []string{asProgram + "=1", "NATS_URL=" + w.srv.URL(), "HOME=" + t.TempDir()}
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

func TestVerbsReachAStoreInAnotherContainer(t *testing.T) {
	if os.Getenv(asProgram) != "" {
		os.Args = append([]string{"fold"}, flag.Args()...)
		main()
	}
	testkit.Long(t)
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			w, pod, decoy := abc(t), t.TempDir(), t.TempDir()
			testkit.Must(t, os.Mkdir(filepath.Join(pod, "store"), 0o700))
			f, _, inside := w.journaling(t, kind, filepath.Join(pod, "store"))
			path := containerRoot(t, pod, decoy) + strings.TrimPrefix(inside, pod)
			w.route(t, "d", "mistake")
			w.awaitAll(t, f)
			holdsAll(t, w.inChild(t, "log", path), "mistake")

			// The command's own container has another store at the same path.
			testkit.Must(t, os.Mkdir(filepath.Join(decoy, "store"), 0o700))
			other, err := kinds[kind](filepath.Join(decoy, "store"))
			testkit.Must(t, err)
			testkit.Must(t, other.Close())

			read := func() {
				export := filepath.Join(t.TempDir(), "export")
				holdsAll(t, w.inChild(t, "log", path), "mistake")
				holdsAll(t, w.inChild(t, "rows", path), "route.t.c")
				holdsAll(t, w.inChild(t, "inspect", path), "Route")
				holdsAll(t, w.inChild(t, "repair", "--explain", "--dir", path), "would resume")
				w.inChild(t, "export", path, "--to", export)
				w.inChild(t, "diff", path, export)
				w.inChild(t, "convert", path, "--to", export+".log")
				w.inChild(t, "put-back", path, "--dry-run")
			}
			holdsAll(t, w.inChild(t, "status", path), "test is live")
			read()
			holdsAll(t, w.inChild(t, "revert", path, "--to=3", "-y"), "Wrote 1 row")
			w.awaitAll(t, f)
			testkit.Must(t, f.Close())
			read()
			w.replace(t)
			holdsAll(t, w.inChild(t, "restore-bucket", path, "--keep-later", "-y"), "Wrote 3 changes")
			holdsAll(t, w.inChild(t, "adopt-log", path, "-y"), "will switch")
		})
	}
}
