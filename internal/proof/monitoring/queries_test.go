package monitoring

import (
	"encoding/json"
	"fmt"
	"html"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/typedfold/fold/internal/testkit"
)

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(root + name)
	testkit.Must(t, err)
	return string(b)
}

func matches(pattern, text string) [][]string {
	return regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
}

// query is a PromQL expression, with the text that uses its labels.
type query struct{ Expr, LegendFormat string }

// boardQueries returns the queries of the panels and variables, with All selected.
func boardQueries(t *testing.T) (all []query) {
	var board struct {
		Panels     []struct{ Targets []query }
		Templating struct {
			List []struct{ Name, Query, AllValue string }
		}
	}
	testkit.Must(t, json.Unmarshal([]byte(read(t, "deploy/grafana/fold.json")), &board))
	values := []string{"$__rate_interval", "5m"}
	for _, v := range board.Templating.List {
		for _, m := range matches(`^label_values\((.*), (\w+)\)$`, v.Query) {
			all, values = append(all, query{m[1], "{{" + m[2] + "}}"}), append(values, "$"+v.Name, v.AllValue)
		}
	}
	for _, p := range board.Panels {
		all = append(all, p.Targets...)
	}
	for i := range all {
		all[i].Expr = strings.NewReplacer(values...).Replace(all[i].Expr)
	}
	if len(all) < 30 {
		t.Fatalf("found only %d queries", len(all))
	}
	return all
}

func (q query) legendLabels() (names []string) {
	for _, m := range matches(`\{\{(?: \$labels\.)?(\w+)`, q.LegendFormat) {
		names = append(names, m[1])
	}
	return names
}

// missing returns the metrics, labels and label values that q names and the scrape lacks.
func (q query) missing(scrape string) (names []string) {
	const target = `,instance="a",job="a",namespace="a"`
	used := ""
	for _, selector := range matches(`\b((?:fold|nova)[_:]\w+)(\{.*?\})?`, q.Expr) {
		series := matches(`(?m)^`+selector[1]+`[{ ].*`, scrape)
		if series == nil {
			names = append(names, selector[1])
		}
		labels := fmt.Sprint(series) + target
		for _, m := range matches(`(\w+)=~?"(.*?)"`, selector[2]) {
			for value := range strings.SplitSeq(m[2], "|") {
				if matches(`[{,]`+m[1]+`="`+value+`"`, labels) == nil {
					names = append(names, m[0])
				}
			}
		}
		used += labels
	}
	labels := q.legendLabels()
	for _, m := range matches(`\b(?:by|on|ignoring) \((.*?)\)`, q.Expr) {
		labels = append(labels, strings.Split(m[1], ", ")...)
	}
	if used == "" {
		names = append(names, "any metric")
	}
	return append(names, slices.DeleteFunc(labels, func(l string) bool { return matches(`[{,]`+l+`=`, used) != nil })...)
}

func TestQueriesKeepEnvironmentsApart(t *testing.T) {
	// The annotation selects one job by a matcher, and the rules for a shared fleet add up its jobs.
	exceptions := strings.NewReplacer(`printf "count by (instance)`, "", "on (namespace, bucket) group_left sum by (namespace, bucket)", "",
		"on (namespace, bucket) (fold:roster_nodes > fold:scraped_nodes", "")
	for _, file := range []string{"deploy/prometheus/alerts.yml", "deploy/grafana/fold.json"} {
		for _, m := range matches(`\b(?:by|on) \((.*?)\)`, exceptions.Replace(read(t, file))) {
			if !strings.HasPrefix(m[1], "namespace, job") {
				t.Errorf("%s: %s mixes environments", file, m[0])
			}
		}
	}
}

func TestFleet(t *testing.T) {
	s, _ := startFleet(t)
	scrape, reference := fetch(t, s.URL+"/metrics"), read(t, "docs/reference/metrics.md")
	t.Run("values", func(t *testing.T) { wantValues(t, scrape) })
	halfFull := fetch(t, serveHalfFull(t).URL+"/metrics")
	t.Run("bucket", func(t *testing.T) { wantBucketUsed(t, scrape, halfFull) })
	t.Run("names", func(t *testing.T) {
		if problems, err := promlint.New(strings.NewReader(scrape)).Lint(); err != nil || len(problems) > 0 {
			t.Error(problems, err)
		}
		for _, m := range matches(`# TYPE (fold_\w+)`, scrape) {
			if !strings.Contains(reference, "`"+m[1]+"`") {
				t.Errorf("%s is not documented", m[1])
			}
		}
	})
	t.Run("queries", func(t *testing.T) {
		all := boardQueries(t)
		rules, scrape := read(t, "deploy/prometheus/alerts.yml"), scrape+halfFull
		for _, m := range matches(`record: fold:problem\n +expr: ((?s:.*?))\n +labels: \{problem: (\w+)`, rules) {
			all = append(all, query{Expr: m[1]})
			for _, series := range matches(`(?m)^`+matches(`fold_\w+`, m[1])[0][0]+`\{(.*)`, scrape) {
				scrape += fmt.Sprintf("fold:problem{problem=%q,%s\n", m[2], series[1])
			}
		}
		for _, m := range matches(`record: (fold:\w+_\w+)\n +expr: (.*(?:\n {10}.*)*)`, rules) {
			all = append(all, query{Expr: m[2]})
			scrape += m[1] + "{bucket=\"test\"} 1\n"
		}
		for _, rule := range strings.Split(rules, "- alert: ")[1:] {
			all = append(all, query{matches(`expr: (.*)`, rule)[0][1], rule})
			if name := strings.Fields(rule)[0]; !strings.Contains(rule, "#"+strings.ToLower(name)+"\n") || !strings.Contains(reference, name) {
				t.Errorf("%s has no link to its runbook section, or is not documented", name)
			}
		}
		for _, q := range all {
			if names := q.missing(scrape); len(names) > 0 {
				t.Errorf("%s: no series has %q", q.Expr, names)
			}
		}
		wrong := query{`sum by (tabel) (fold_state{state="dead"}) + fold_row`, "{{node}}"}
		if names := wrong.missing(scrape); len(names) != 4 {
			t.Errorf("found %q of four mistakes", names)
		}
	})
	t.Run("page", func(t *testing.T) {
		for _, route := range []string{"/", "/events"} {
			page := fetch(t, s.URL+route)
			if strings.Contains(page, "<img") || strings.Contains(page, "\u202e") {
				t.Errorf("%s has a key as markup", route)
			}
			if jargon := matches(`listing_truth|plan_repair|\d{18}|\.\d+Z`, page); jargon != nil {
				t.Errorf("%s has %q", route, jargon)
			}
			for _, want := range []string{"route.t." + html.EscapeString(markup), "150 keys", "hook of Route", "Last repair", "Newest export",
				"deleted and created again", "edge-1, one of 5", "this node leads", "region=" + html.EscapeString(markup)} {
				if !strings.Contains(page, want) {
					t.Errorf("%s lacks %q:\n%s", route, want, page)
				}
			}
		}
	})
}

func wantValues(t *testing.T, scrape string) {
	const positive = `[0.]*[1-9].*`
	for _, w := range [][3]string{
		{"fold_ready", `"healthy"`, "1"},
		{"fold_behind_seconds", `"healthy"`, "0"},
		{"fold_applied_revision", `"healthy"`, "200"},
		{"fold_flush_duration_seconds_sum", `"healthy",part="commit"`, positive},
		{"fold_store_free_bytes", `"healthy"`, positive},
		{"fold_mass_delete_timestamp_seconds", `"healthy",table="Route"`, "0"},
		{"fold_election_leading", `"healthy"`, "1"},
		{"fold_fleet_nodes", `"healthy"`, "5"},
		{"fold_build_info", `"healthy",library=".+",version="v1.4.2"`, "1"},
		{"fold_ready", `"stuck"`, "0"},
		{"fold_watch_up", `"stuck"`, "1"},
		{"fold_behind_seconds", `"stuck"`, positive},
		{"fold_flush_busy_seconds", `"stuck",part="hook"`, positive},
		{"fold_flush_failures", `"failing"`, positive},
		{"fold_watch_up", `"recreated"`, "0"},
		{"fold_state", `"recreated",state="stopped"`, "1"},
		{"fold_repairs_total", `"log replaced",fold="recreated",result="error"`, "1"},
		{"fold_rows", `"misused",table="Route"`, "50"},
		{"fold_updates_total", `"misused",table="Route"`, "352"},
		{"fold_removed_total", `"misused",table="Route"`, "150"},
		{"fold_mass_delete_timestamp_seconds", `"misused",table="Route"`, positive},
		{"fold_rejected_keys", `"misused",table="Route"`, "2"},
		{"fold_unmatched_total", `"misused"`, "1"},
		{"fold_export_at_risk", `"misused"`, "1"},
	} {
		if series := `(?m)^` + w[0] + `\{.*` + w[1] + `\} `; matches(series+w[2]+"$", scrape) == nil {
			t.Errorf("want %q, got %q", w, matches(series+".*", scrape))
		}
	}
}
