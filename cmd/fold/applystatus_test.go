package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

// site replaces the schema with one table, Site. STATUS in its fields stands for the option.
func (w *applyWorld) site(options, fields string) {
	header, _, _ := strings.Cut(applySchema, "message")
	fields = strings.ReplaceAll(fields, "STATUS", "[(fold.v1.field).status = true]")
	w.file("proto/a.proto", fmt.Sprintf(`%s message Site { option (fold.v1.table) = {key: "site.{id}" %s}; %s }`, header, options, fields))
}

func (w *applyWorld) putSite(row string) {
	w.t.Helper()
	w.file("row.yaml", row)
	w.expect("put Site -f DIR/row.yaml", cli.ExitOK)
}

const siteFields = `string id = 1; string origin = 2; string state = 3 STATUS; Probe probe = 4;
message Probe { string path = 1; uint32 count = 2 STATUS; }`

func TestApplyLeavesTheStatusAlone(t *testing.T) {
	for _, options := range []string{`index: {name: "state" fields: "state" unique: true}`, "value: CODEC_PROTOJSON", "value: CODEC_JSON bind: BIND_FILL"} {
		t.Run(options, func(t *testing.T) {
			w := newApplyWorld(t)
			w.site(options, siteFields)
			const job = "apply -f DIR/rows --prune Site"
			w.putSite("{id: a, origin: old, state: first, probe: {count: 1}}")
			w.putSite("{id: b, probe: {count: 0}}")
			w.file("rows/a.yaml", w.expect("get Site -o yaml", cli.ExitOK, "leaves out the status"))
			w.expect(job+" --dry-run", cli.ExitOK, "2 unchanged")
			w.file("rows/a.yaml", "Site: [{id: a, origin: old}, {id: b}]")
			w.expect(job+" --dry-run", cli.ExitOK, "2 unchanged")
			w.file("rows/a.yaml", "Site:\n- id: a\n  state: x\n  probe:\n    count: 0\n")
			w.expectNoWrite(job+" --yes", cli.ExitFailed, "a.yaml:3: state: it is a status", "a.yaml:5: probe.count: it is a status")

			w.file("rows/a.yaml", "Site: {id: a, origin: new}")
			w.keyboard = answerAfter(func() {
				w.putSite("{id: a, origin: old, state: second, probe: {count: 2}}")
				w.putSite("{id: b, state: late}")
			})
			w.expect(job+" --undo DIR/undo.yaml", cli.ExitOK, "~ Site a   origin: old -> new\n", "Wrote 2 of 2")
			w.expect("get Site", cli.ExitOK, `"origin":"new","state":"second","probe":{"count":2}`)
			if undo, err := os.ReadFile(filepath.Join(w.dir, "undo.yaml")); err != nil || strings.Contains(string(undo), "state:") {
				t.Errorf("%s%v", undo, err)
			}
			w.expect("apply -f DIR/undo.yaml --yes", cli.ExitOK)
			w.expect("get Site", cli.ExitOK, `"origin":"old","state":"second","probe":{"count":2}`, `"id":"b"`)
		})
	}
}

// The controller counts its writes in each row's status, so a status that is cleared or set back shows in the count.
func TestApplyBesideABusyController(t *testing.T) {
	const rows, workers, rounds = 1000, 2, 2
	w := newApplyWorld(t)
	w.site("value: CODEC_JSON", "string id = 1; uint32 round = 2; uint32 count = 3 STATUS;")
	type site struct {
		ID    string `json:"id"`
		Round int    `json:"round"`
		Count int    `json:"count"`
	}
	job := func(round int) {
		var text strings.Builder
		for i := range rows {
			fmt.Fprintf(&text, "- {id: s%d, round: %d}\n", i, round)
		}
		w.file("rows/a.yaml", "Site:\n"+text.String())
		w.expect("apply -f DIR/rows --prune Site --yes --force", cli.ExitOK, "Wrote 1000 of 1000")
		w.expect("apply -f DIR/rows --prune Site --dry-run", cli.ExitOK, "1000 unchanged")
	}
	var counts [rows]int
	count := func(i int) error {
		var row site
		entry, err := w.bucket.Get(t.Context(), fmt.Sprint("site.s", i))
		if err := errors.Join(err, json.Unmarshal(entry.Value, &row)); err != nil {
			return err
		}
		value := fmt.Appendf(nil, `{"id":%q,"round":%d,"count":%d}`, row.ID, row.Round, row.Count+1)
		if _, err = w.bucket.Update(t.Context(), entry.Key, value, entry.Version, kv.PutOptions{}); errors.Is(err, kv.ErrConflict) {
			return nil
		}
		counts[i]++
		return err
	}
	job(0)
	var controller errgroup.Group
	var busy, stop atomic.Bool
	for worker := range workers {
		controller.Go(func() (err error) {
			for i := worker; err == nil && !stop.Load(); i = (i + workers) % rows {
				err = count(i)
				busy.Store(true)
			}
			return err
		})
	}
	testkit.Eventually(t, "the controller writes", busy.Load)
	for round := range rounds {
		job(round + 1)
	}
	stop.Store(true)
	testkit.Must(w.t, controller.Wait())
	values := w.values()
	for i, want := range counts {
		var row site
		testkit.Must(w.t, json.Unmarshal([]byte(values[fmt.Sprint("site.s", i)]), &row))
		if row.Count != want || row.Round != rounds {
			t.Fatalf("%+v, want the count %d", row, want)
		}
	}
}

func TestAnUndoFileIsRefusedOnAnotherServer(t *testing.T) {
	test := newApplyWorld(t)
	production := &applyWorld{world: newWorld(t, natskv.BucketConfig{}, natstest.Options{}), t: t, dir: t.TempDir()}
	for _, w := range []*applyWorld{test, production} {
		w.site("", siteFields)
		w.file("rows/a.yaml", "Site: {id: a}")
		w.expect("apply -f DIR/rows --yes --undo DIR/undo.yaml", cli.ExitOK)
	}
	production.expectNoWrite("apply --yes --force -f "+filepath.Join(test.dir, "undo.yaml"), cli.ExitUsage, "right server")
}
