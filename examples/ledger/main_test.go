package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/examples/internal/exampletest"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/foldhttp"
)

// TestMain makes this binary the node that the demo starts.
func TestMain(m *testing.M) {
	if os.Getenv(envServer) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// TestKills also runs with three accounts, where nearly all decisions conflict.
func TestKills(t *testing.T) {
	testkit.Long(t)
	for _, accounts := range []string{"1000", "3"} {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		var out strings.Builder
		err := run(ctx, strings.Fields("-nodes 2 -kills 10 -every 40 -pace 0 -accounts "+accounts), &out)
		if err != nil || strings.Count(out.String(), "kill -9") != 10 || !regexp.MustCompile(`ok: \d\d+ transfers`).MatchString(out.String()) {
			t.Errorf("%v\n%s", err, &out)
		}
	}
}

func TestPagesAndSocket(t *testing.T) {
	c := exampletest.Start(t, func(ctx context.Context, out, _ io.Writer) error {
		return run(ctx, strings.Fields("-nodes 1 -every 1000000"), out)
	})
	at := c.Printed(t, regexp.MustCompile(`page: (.+)\nstores: (.+)\n`))
	for path, want := range map[string]string{
		"/":               `(?s)balanced</span>.*\$100,000.00.*node-1-\d`,
		"/node-1/":        `(?s)nova://bank/ledger.*account\.\{id\}`,
		"/node-1/readyz":  `^ready`,
		"/node-1/metrics": `fold_updates_total\{bucket="nova://bank/ledger".*table="Receipt"\} [1-9]`,
	} {
		testkit.Eventually(t, path+" matches "+want, func() bool {
			_, body := exampletest.Fetch(t, at[1]+path, "")
			return regexp.MustCompile(want).MatchString(body)
		})
	}
	ctx := testkit.Context(t)
	if r, err := foldhttp.NewClient(filepath.Join(at[2], "node-1")).Replay(ctx); err != nil || r.Cursor <= 1000 || r.Differences != 0 {
		t.Errorf("replay: %+v, %v", r, err)
	}
	if err := c.End(t); err != nil || !strings.Contains(c.Stdout.String(), "ok: ") {
		t.Errorf("%v\n%s", err, &c.Stdout)
	}
}
