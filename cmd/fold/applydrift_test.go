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

func TestApplyTakesTheTTLFromTheFile(t *testing.T) {
	w := newApplyWorld(t)
	w.configure(func(c *jetstream.StreamConfig) { c.AllowMsgTTL = true })
	w.file("rows/a.yaml", "Route: {tenant: t, domain: a, $ttl: 1h}")
	w.expect("apply -f DIR/rows --yes", cli.ExitOK)
	w.expect("apply -f DIR/rows --dry-run", cli.ExitOK, "0 to change")
	w.expect("apply -f DIR/rows --yes", cli.ExitOK, "renewed for 1h", "Wrote 1 of 1")
	w.file("rows/a.yaml", "Route: {tenant: t, domain: a}")
	w.expect("apply -f DIR/rows --dry-run", exitDiffers, "$ttl: 1h0m0s -> (unset)")
	w.expect("apply -f DIR/rows --yes", cli.ExitOK)
	if e, err := w.bucket.Get(bounded(t), "route.t.a"); err != nil || e.TTL != 0 {
		t.Errorf("TTL %v: %v", e.TTL, err)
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

func TestApplyRefusesASecondSpelling(t *testing.T) {
	w := newApplyWorld(t)
	w.site(`index: {name: "by_host" host: "id"}`, siteFields)
	w.putSite("{id: Shop.example}")
	w.file("rows/a.yaml", "Site:\n- id: Shop.example\n- id: shop.example\n")
	for _, flag := range []string{"--check", "--yes --force"} {
		w.expectNoWrite("apply -f DIR/rows "+flag, cli.ExitFailed, "a.yaml:3: ", "a.yaml:2 has another spelling")
	}
	w.file("rows/a.yaml", "Site: {id: shop.example}")
	w.expectNoWrite("apply -f DIR/rows --yes", cli.ExitFailed, "the bucket's row", "another spelling")
	w.expect("apply -f DIR/rows --yes --prune Site --undo DIR/undo.yaml", cli.ExitOK, "1 to add, 0 to change, 1 to delete")
	w.expect("apply -f DIR/undo.yaml --yes", cli.ExitOK, "Wrote 2 of 2")
}

func TestApplyUndoKeepsTheFirstValue(t *testing.T) {
	w := newApplyWorld(t)
	const job = "apply -f DIR/rows --yes --undo DIR/undo.yaml"
	w.put(t, "d0")
	before := w.values()
	w.routes(2, "bad")
	w.expect(job, cli.ExitOK)
	w.raw("route.t.d0", "later")
	w.raw("route.t.d1", "later")
	w.expect(job, cli.ExitOK, "Wrote 2 of 2")
	w.expect("apply -f DIR/undo.yaml --yes --force", cli.ExitOK)
	w.holds(before)
}
