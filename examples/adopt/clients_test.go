//go:build clients

package main

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/examples/adopt/before"
	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// TestClients runs the guide's snippets with the clients that `make test-clients` installs.
func TestClients(t *testing.T) {
	dir := testkit.Value(filepath.Abs("../../.tmp/clients"))
	_, section, _ := strings.Cut(string(testkit.Value(os.ReadFile(guide))), "## Writing from other languages")
	for lang, command := range map[string][]string{"python": {"python3", "-c"}, "js": {"node", "--input-type=module", "-e"}, "sh": {"sh", "-ec"}} {
		t.Run(lang, func(t *testing.T) {
			ctx, url := testkit.Within(t, 5*time.Minute), natstest.New(t).URL()
			js := connect(t, url)
			testkit.Check(writeSample(ctx, js))
			snippet := regexp.MustCompile("(?s)```" + lang + "\n(.*?)```").FindStringSubmatch(section)[1]
			cmd := exec.CommandContext(ctx, command[0], append(command[1:], snippet)...)
			cmd.Dir, cmd.Env = dir, []string{
				"NATS_URL=" + url, "HOME=" + t.TempDir(), "PYTHONPATH=" + filepath.Join(dir, "python"),
				"PATH=" + filepath.Join(dir, "bin") + string(os.PathListSeparator) + os.Getenv("PATH"),
			}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			_, next := hydrated(t, js)
			got := map[string]before.Flag{}
			for row, err := range next.Tables.Flag.List(ctx, flagsv1fold.FlagAll()) {
				got[testkit.Value(row, err).Value.GetName()] = before.Flag{Enabled: row.Value.GetEnabled(), Percent: row.Value.GetPercent()}
			}
			want := map[string]before.Flag{"dark_mode": {Enabled: true, Percent: 25}, "retry": {Enabled: true, Percent: 10}}
			if !maps.Equal(got, want) || next.Status().RejectedKeys != 0 {
				t.Errorf("rows %v, status %+v", got, next.Status())
			}
		})
	}
}
