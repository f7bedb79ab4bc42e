//go:build monitoring

package monitoring

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func run(t *testing.T, stdin, name string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), bound)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin, cmd.WaitDelay = strings.NewReader(stdin), bound/10
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
}

// startPrometheus scrapes two jobs with the alert rules loaded, and returns its own URL.
func startPrometheus(t *testing.T, target, writer string) string {
	dir := t.TempDir()
	rules, err := filepath.Abs(root + "deploy/prometheus/alerts.yml")
	testkit.Must(t, err)
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, `
global: {scrape_interval: 3s, evaluation_interval: 3s}
rule_files: [%q]
scrape_configs:
  - {job_name: fold, static_configs: [{targets: [%q], labels: {namespace: test}}]}
  - {job_name: writer, static_configs: [{targets: [%q], labels: {namespace: test}}]}
`, rules, target, writer), 0o600))
	log, err := os.Create(filepath.Join(dir, "log"))
	testkit.Must(t, err)
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr = dir, log
	testkit.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	var address [][]string
	testkit.Eventually(t, "Prometheus", func() bool {
		text, err := os.ReadFile(log.Name())
		testkit.Must(t, err)
		address = matches(`"Listening on".* address=(127\.0\.0\.1:\d+)\n`, string(text))
		return address != nil && strings.Contains(string(text), "Server is ready")
	})
	return "http://" + address[0][1]
}

type series struct{ Metric map[string]string }

func evaluate(t *testing.T, prometheus, expr string) []series {
	t.Helper()
	var answer struct {
		Error string
		Data  struct{ Result []series }
	}
	testkit.Must(t, json.Unmarshal([]byte(fetch(t, prometheus+"/api/v1/query?query="+url.QueryEscape(expr))), &answer))
	if answer.Error != "" {
		t.Fatalf("%s: %s", expr, answer.Error)
	}
	return answer.Data.Result
}

func TestPrometheus(t *testing.T) {
	s, nodes := startFleet(t)
	run(t, fetch(t, s.URL+"/metrics"), "promtool", "check", "metrics")
	run(t, "", "promtool", "test", "rules", root+"deploy/prometheus/alerts_test.yml", root+"deploy/prometheus/fleets_test.yml")
	p := startPrometheus(t, s.Listener.Addr().String(), serveHalfFull(t).Listener.Addr().String())
	testkit.Eventually(t, "two scrapes", func() bool { return len(evaluate(t, p, "sum_over_time(up[5m]) >= 2")) == 2 })
	queries := boardQueries(t)
	for _, q := range queries {
		found := evaluate(t, p, strings.ReplaceAll(q.Expr, " > 0", "")) // many panels hide their zeros
		if len(found) == 0 || slices.ContainsFunc(q.legendLabels(), func(l string) bool { return found[0].Metric[l] == "" }) {
			t.Errorf("%s with legend %q finds %v", q.Expr, q.LegendFormat, found)
		}
	}
	for _, q := range queries {
		if strings.Contains(q.Expr, "fold_build_info") && len(evaluate(t, p, q.Expr+" != 1")) > 0 {
			t.Errorf("%s counts the folds of one process as several nodes", q.Expr)
		}
	}
	nodes["misused"].log.Set("stray.key", "x")
	for name, alerts := range incidents {
		for _, alert := range alerts {
			expr := fmt.Sprintf(`ALERTS{alertstate="firing", fold=%q, alertname=%q}`, name, alert)
			testkit.Eventually(t, expr, func() bool { return len(evaluate(t, p, expr)) > 0 })
		}
	}
	firing := evaluate(t, p, `ALERTS{fold!="", alertname!="FoldDiskLow"}`)
	for _, a := range firing {
		if !slices.Contains(incidents[a.Metric["fold"]], a.Metric["alertname"]) {
			t.Errorf("false alert: %v", a.Metric)
		}
	}
	t.Logf("%d queries, %d alerts", len(queries), len(firing))
}
