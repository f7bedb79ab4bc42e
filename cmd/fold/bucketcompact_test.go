package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

func TestServersCompactAsOwner(t *testing.T) {
	t.Parallel()
	natstest.EachVersion(t, func(t *testing.T, v natstest.Version) {
		t.Parallel()
		d := newDesk(t, natstest.NewProcess(t, v, "jetstream {domain: hub}\n"+smallAccount(t)).URL())
		d.expect(cli.ExitOK, "create other --max-bytes 1MB --with none")
		d.expect(cli.ExitFailed, "compact other --yes", "one replica", "crash", "Delete markers")
		d.expect(cli.ExitUsage, "compact edge --older-than 1s", "at least 4s")
		d.expect(cli.ExitUsage, "compact edge --older-than 7d", "--older-than 168h")

		d.expect(cli.ExitOK, "create edge --max-bytes 1MB --storage memory --with none")
		d.put("edge", "row", 10)
		for i, operation := range []string{"PURGE", "DEL", "DEL", "DEL"} {
			m := nats.NewMsg(fmt.Sprint("$KV.edge.gone.", i))
			m.Header.Set("KV-Operation", operation)
			testkit.Value(d.js.PublishMsg(testkit.Context(t), m))
		}

		// Older servers have no fences.
		if v.AtLeast(12) {
			env := map[string]string{"NATS_URL": d.url, "NATS_USER": "admin", "NATS_PASSWORD": "p"}
			if r := run(t, env, "fence", "edge", "blue"); r.code != cli.ExitOK {
				t.Fatalf("fold fence: code %d: %s", r.code, r.err)
			}
		}
		keys := d.info("KV_edge").State.NumSubjects
		d.expect(cli.ExitOK, "compact edge", "0 delete markers older than 168h, and 3 newer", "Nothing was changed")

		testkit.Retry(t, func() error {
			var r compactResult
			out := d.expect(cli.ExitOK, "compact edge --older-than 4s --dry-run --json")
			testkit.Must(t, json.Unmarshal([]byte(out), &r))
			if r.Markers != 3 || !r.DryRun {
				return errors.New("not all markers are old enough")
			}
			return nil
		})
		d.expect(cli.ExitUsage, "compact edge --older-than 4s", "--yes")
		d.as("reader").expect(cli.ExitUnreachable, "compact edge --older-than 4s --yes", "--role owner")
		d.expect(cli.ExitOK, "compact edge --older-than 4s --yes", "a mirror", "WatchAll", "frees no room",
			"--keep-later", "keeps 1 purge marker", "--include-purges", "Removed 3 delete markers")
		d.expect(cli.ExitOK, "compact edge --older-than 4s --yes --include-purges", "revoked key", "Removed 1 delete")

		if got, want := d.info("KV_edge").State.NumSubjects, keys-4+1; got != want {
			t.Errorf("the bucket has %d keys, want %d: the row, the fence and the record", got, want)
		}
	})
}
