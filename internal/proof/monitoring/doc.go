// Package monitoring tests the metrics, the status page, the Grafana board and the alert rules against running folds and a
// running nova. The tests that need Prometheus or Chromium have the build tag monitoring.
package monitoring
