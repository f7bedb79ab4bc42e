//go:build monitoring

package monitoring

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/typedfold/fold/internal/testkit"
)

// bubbleStart is the Unix time at which a virtual clock starts.
const bubbleStart = 946684800

// wantAlerts replays a node's scrapes, one for each minute, through the alert rules. The first was taken this many
// seconds after the virtual clock's start. The alerts that fire at some time must be those of want, and none may fire
// at the end.
func wantAlerts(t *testing.T, scrapes []string, first int64, want ...string) {
	values := map[string][]string{}
	for minute, scrape := range scrapes {
		for _, m := range matches(`(?m)^(fold_\w+(?:\{.*\})?) (\S+)$`, scrape) {
			series, value := m[1], m[2]
			var unix float64
			if _, err := fmt.Sscan(value, &unix); err == nil && strings.Contains(series, "_timestamp_") && unix > 0 {
				// promtool's clock starts at 0, a minute before the first scrape.
				value = fmt.Sprint(int64(unix) - bubbleStart - first + 60)
			}
			gap := slices.Repeat([]string{"_"}, minute+1-len(values[series]))
			values[series] = append(append(values[series], gap...), value)
		}
	}
	var input []object
	for series, v := range values {
		input = append(input, object{"series": series, "values": strings.Join(v, " ")})
	}
	fired := []object{}
	for _, name := range want {
		fired = append(fired, object{"labels": fmt.Sprintf("{alertname=%q}", name), "value": 1})
	}
	end := fmt.Sprint(len(scrapes), "m")
	text := testkit.Value(json.Marshal(object{
		"rule_files": []string{testkit.Value(filepath.Abs(root + "deploy/prometheus/alerts.yml"))},
		"tests": []object{{"interval": "1m", "input_series": input, "promql_expr_test": []object{
			{"expr": "group by (alertname) (last_over_time(ALERTS[1d]))", "eval_time": end, "exp_samples": fired},
			{"expr": "ALERTS", "eval_time": end, "exp_samples": []object{}},
			{"expr": "count(fold_ready)", "eval_time": end, "exp_samples": []object{{"labels": "{}", "value": 1}}},
		}}},
	}))
	file := filepath.Join(t.TempDir(), "test.yml")
	testkit.Must(t, os.WriteFile(file, text, 0o600))
	run(t, "", "promtool", "test", "rules", file)
}

func TestOrdinaryTrafficFiresNoAlert(t *testing.T) {
	for name, c := range ordinaryTraffic {
		t.Run(name, func(t *testing.T) {
			var d *day
			synctest.Test(t, func(t *testing.T) {
				d = newDay(t, c.rows)
				d.keepsScrapes = true
				d.playOrdinaryDay(c)
			})
			wantAlerts(t, d.scrapes, 60)
		})
	}
}

func TestAnAccidentFiresItsAlerts(t *testing.T) {
	alerts := map[string]string{"mass_change": "FoldMassChange", "mass_delete": "FoldMassDelete"}
	for name, c := range accidents {
		t.Run(name, func(t *testing.T) {
			var d *day
			synctest.Test(t, func(t *testing.T) {
				d = newDay(t, 400)
				d.keepsScrapes = true
				pasts["a quiet day"](d)
				c.happen(d)
				d.wantAlert(c.want)
			})
			var want []string
			for _, problem := range c.want {
				want = append(want, alerts[problem])
			}
			wantAlerts(t, d.scrapes, 24*3600+15, want...)
		})
	}
}
