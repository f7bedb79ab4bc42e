package typo

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	names := []string{
		"tenant", "one", "node_id", "d", "host_name", "zone_of_host", "url", "get", "ls", "describe", "PLAN_PAID",
	}
	for word, want := range map[string]string{
		"tenant": "tenant", "Tenant": "tenant", "tenat": "tenant", "nodeId": "node_id", "urls": "url", "dd": "d",
		"gte": "get", "sl": "ls", "zone_name": "host_name",
		"node": "node_id", "tenant_name": "tenant", "of": "zone_of_host", "paid": "PLAN_PAID", "desc": "describe",
		"nod": "", "host": "", "put": "", "": "", "_": "", "x": "", "\xff\xfe": "", strings.Repeat("x", 1<<20): "",
	} {
		if got := Nearest(word, names); got != want {
			t.Errorf("nearest to %.20q: got %q, want %q", word, got, want)
		}
	}
}
