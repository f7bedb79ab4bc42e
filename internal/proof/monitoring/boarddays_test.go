//go:build monitoring

package monitoring

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// minutes maps a metric with its own labels to its values in promtool's notation, one for each minute.
type minutes map[string]string

// soundNode returns twenty minutes of a node on which nothing is wrong, with some series replaced.
func soundNode(changes minutes) minutes {
	m := minutes{
		"fold_ready": "1x20", "fold_watch_up": "1x20", "fold_fleet_joined": "1x20", "fold_fleet_nodes": "2x20",
		`fold_election_has_leader,election="e"`: "1x20", "fold_store_bytes": "1000x20",
		`fold_rows,table="T"`: "100x20",
	}
	for _, name := range []string{
		"fold_behind_seconds", "fold_flush_failures", "fold_audit_pending", "fold_unconfirmed_rows",
		"fold_unmatched_total", "fold_session_losses_total", "fold_session_registrations_failing",
		`fold_sessions,state="held"`, `fold_side_failing,part="roster"`, `fold_side_failing,part="export"`,
		`fold_repairs_total,cause="expired",result="ok"`, `fold_rejected_keys,table="T"`,
		`fold_mass_delete_timestamp_seconds,table="T"`, `fold_mass_change_timestamp_seconds,table="T"`,
		`fold_changed_ratio,table="T",window="1m"`, `fold_election_unfit,election="e"`,
		`fold_election_work_failures_total,election="e"`,
	} {
		m[name] = "0x20"
	}
	maps.Copy(m, changes)
	return m
}

// downNode returns a node that is scraped for the last time after two minutes.
func downNode() minutes {
	m := soundNode(nil)
	for name, values := range m {
		m[name] = strings.Replace(values, "x20", "x2 stale", 1)
	}
	m["up"] = "1x2 0x17"
	return m
}

// nothing is what a panel without series shows.
const nothing = "nothing"

// TestBoardShowsWhatIsTrue evaluates panels after twenty minutes of two nodes.
func TestBoardShowsWhatIsTrue(t *testing.T) {
	cutOff := soundNode(minutes{
		"fold_watch_up": "1x2 0x17", "fold_fleet_joined": "1x2 0x17", "fold_fleet_nodes": "2x2 stale",
		`fold_election_has_leader,election="e"`: "1x2 0x17",
	})
	massChange := soundNode(minutes{
		`fold_mass_change_timestamp_seconds,table="T"`: "0x17 1050x2",
		`fold_changed_ratio,table="T",window="1m"`:     "0x17 1x2",
	})
	noLeader := soundNode(minutes{`fold_election_has_leader,election="e"`: "0x20"})
	empty := map[string]string{}
	for _, p := range boardPanels(t) {
		empty[p.Title] = nothing
	}
	// A panel shows nothing, or the sum of its series, or the problems of the nodes.
	for name, day := range map[string]struct {
		a, b  minutes
		shows map[string]string
	}{
		"nothing is scraped": {nil, nil, empty},
		"all is well": {soundNode(nil), soundNode(nil), map[string]string{
			"Folds not strictly ready": "0", "Furthest behind": "0", "Most rejected keys in a table": "0",
			"Mass delete, last 15 min": "0", "Nodes missing for 4 min": "0",
			"Strict readiness": "2", "Time behind": "0",
			"Elections with a leader": "1", "Nodes with problems": nothing, "Nodes by problem": nothing,
			"Consecutive failures": nothing, "Rejected keys by table": nothing, "Updates of no table": nothing,
			"Share of rows changed": nothing, "Nodes with a failing side bucket": nothing, "Sessions": nothing,
			"Folds with repairs, pending audits or unconfirmed rows": nothing,
			"Candidates that are unfit, or whose work failed":        nothing,
		}},
		"one node is down": {soundNode(nil), downNode(), map[string]string{
			"Folds not strictly ready": "1", "Nodes missing for 4 min": "1",
			"Strict readiness":    "0", // 1 for a, and -1 for b
			"Nodes with problems": "b:FoldNodesMissing",
		}},
		"both are down": {downNode(), downNode(), map[string]string{
			"Folds not strictly ready": "2", "Nodes missing for 4 min": "2",
			"Strict readiness": "-2", "Furthest behind": nothing,
			"Most rejected keys in a table": nothing, "Mass delete, last 15 min": nothing,
		}},
		"NATS is down": {cutOff, cutOff, map[string]string{
			"Furthest behind": "-1", "Time behind": nothing, "Nodes missing for 4 min": nothing,
			"Elections with a leader": nothing,
			"Nodes with problems":     "a:FoldWatchDown b:FoldWatchDown a:FoldNoLeader b:FoldNoLeader",
		}},
		"one node is cut off": {soundNode(nil), cutOff, map[string]string{
			"Furthest behind": "-1", "Elections with a leader": "1", "Nodes with problems": "b:FoldWatchDown",
		}},
		"one node is behind": {soundNode(nil), soundNode(minutes{"fold_behind_seconds": "45x20"}), map[string]string{
			"Furthest behind": "45", "Time behind": "45",
		}},
		"a mass change": {massChange, soundNode(nil), map[string]string{
			"Nodes with problems": "a:FoldMassChange", "Nodes by problem": "1", "Share of rows changed": "1",
		}},
		"no leader": {noLeader, noLeader, map[string]string{
			"Nodes with problems": "a:FoldNoLeader b:FoldNoLeader", "Elections with a leader": "0",
		}},
		"one repair, and a stuck commit": {
			soundNode(minutes{`fold_repairs_total,cause="expired",result="ok"`: "0x18 1x1"}),
			soundNode(minutes{"fold_store_bytes": "0x20", `fold_side_failing,part="export"`: "1x20"}),
			map[string]string{
				"Folds with repairs, pending audits or unconfirmed rows": "1",
				"Store size": "1000", "Nodes with a failing side bucket": "1",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			test := object{
				"interval":         "1m",
				"input_series":     append(day.a.of("a"), day.b.of("b")...),
				"promql_expr_test": panelChecks(t, day.shows),
			}
			rules := testkit.Value(filepath.Abs(root + "deploy/prometheus/alerts.yml"))
			text := testkit.Value(json.Marshal(object{"rule_files": []string{rules}, "tests": []object{test}}))
			file := filepath.Join(t.TempDir(), "board.yml")
			testkit.Must(t, os.WriteFile(file, text, 0o600))
			run(t, "", "promtool", "test", "rules", file)
		})
	}
}

type object = map[string]any

// of returns the input series of a node. Its target is up unless m says otherwise.
func (m minutes) of(instance string) (all []object) {
	if m == nil {
		return nil
	}
	target := fmt.Sprintf(`namespace="n",job="j",instance=%q`, instance)
	up := object{"series": "up{" + target + "}", "values": "1x20"}
	for name, values := range m {
		metric, labels, _ := strings.Cut(name, ",")
		if metric == "up" {
			up["values"] = values
			continue
		}
		series := fmt.Sprintf(`%s{%s,bucket="b",fold="b",%s}`, metric, target, labels)
		all = append(all, object{"series": series, "values": values})
	}
	return append(all, up)
}

// panelChecks returns promtool's tests of what some panels show.
func panelChecks(t *testing.T, shows map[string]string) (checks []object) {
	left := maps.Clone(shows)
	for _, p := range boardPanels(t) {
		want, ok := shows[p.Title]
		delete(left, p.Title)
		if !ok || len(p.Targets) == 0 {
			continue
		}
		var parts []string
		for i, target := range p.Targets {
			expr := strings.ReplaceAll(target.Expr, "$__rate_interval", "5m")
			expr = regexp.MustCompile(`\$\w+`).ReplaceAllString(expr, ".*")
			parts = append(parts, fmt.Sprintf(`label_replace(%s, "query", "%d", "", "")`, expr, i))
		}
		all, samples := strings.Join(parts, " or "), []object{}
		expr := "sum(" + all + ")"
		if strings.Contains(want, ":") {
			expr = "count by (instance, problem) (" + all + ")"
			for _, m := range matches(`(\w+):(\w+)`, want) {
				labels := fmt.Sprintf("{instance=%q,problem=%q}", m[1], m[2])
				samples = append(samples, object{"labels": labels, "value": 1})
			}
		} else if want != nothing {
			samples = append(samples, object{"labels": "{}", "value": json.Number(want)})
		}
		checks = append(checks, object{"expr": expr, "eval_time": "20m", "exp_samples": samples})
	}
	if len(left) > 0 {
		t.Errorf("the board lacks the panels %v", left)
	}
	return checks
}
