package main

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/cli"
)

func TestApplyReportsFieldsThatTheSchemaLacks(t *testing.T) {
	for options, code := range map[string]int{"": exitDiffers, "value: CODEC_PROTOJSON bind: BIND_FILL": exitDiffers, "value: CODEC_JSON": cli.ExitOK} {
		t.Run(options, func(t *testing.T) {
			w := newApplyWorld(t)
			const earlier, later = "string id = 1; string origin = 2;", "string id = 1; string origin = 2; bool paused = 3;"
			w.site(options, later)
			w.putSite("{id: a, paused: true}")
			w.site(options, earlier)
			w.file("rows/a.yaml", "Site: {id: a}")
			w.expect("apply -f DIR/rows --dry-run", code, "schema lacks", "site.a")
			w.expectNoWrite("apply -f DIR/rows --yes", cli.ExitOK, "schema lacks", "fold put")
			w.putSite("{id: a}")
			w.expectNoWarning("apply -f DIR/rows --dry-run")
		})
	}
}

func (w *applyWorld) expectNoWarning(command string) {
	w.t.Helper()
	if out := w.expect(command+" --json", cli.ExitOK); strings.Contains(out, `"warnings"`) {
		w.t.Fatal(out)
	}
}

func TestApplyWarnsOfRowsThatPruneCannotSee(t *testing.T) {
	w := newApplyWorld(t)
	const job = "apply -f DIR/rows --yes --prune Site"
	w.site("", siteFields)
	w.file("rows/a.yaml", "Site: {id: a}")
	w.expectNoWarning(job)
	w.configure(func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour })
	w.expect(job, cli.ExitOK, "evicted")
	w.site("on_age_out: ON_AGE_OUT_DROP", siteFields)
	w.expectNoWarning(job)
}
