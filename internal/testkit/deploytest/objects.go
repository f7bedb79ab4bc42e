package deploytest

import (
	"cmp"
	"encoding/json"
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// object has the fields of a workload, a PodDisruptionBudget or a PodMonitor.
type object struct {
	Kind string
	Spec struct {
		Replicas int
		Selector struct{ MatchLabels map[string]string }
		Strategy struct{ RollingUpdate struct{ MaxUnavailable *int } }
		Template struct {
			Metadata struct{ Labels map[string]string }
			Spec     pod
		}
		MaxUnavailable      int
		PodMetricsEndpoints [1]struct {
			Port, Scheme, Path string
			Authorization      struct{ Credentials struct{ Key string } }
		}
	}
}

// objects returns the documents of a manifest.
func objects(t *testing.T, file string) (all []object) {
	for text := range strings.SplitSeq(read(t, file), "\n---\n") {
		var tree any
		check(t, yaml.Unmarshal([]byte(text), &tree))
		b, err := json.Marshal(tree) // encoding/json matches the field names without tags
		check(t, err)
		var o object
		check(t, json.Unmarshal(b, &o))
		all = append(all, o)
	}
	return all
}

func (o object) selects(workload object) bool {
	return maps.Equal(o.Spec.Selector.MatchLabels, workload.Spec.Template.Metadata.Labels)
}

// scrape returns the request of a manifest's PodMonitor. flags has the flag of each named port.
func scrape(t *testing.T, file string, workload object, flags map[string]string) Probe {
	file = filepath.Join(filepath.Dir(file), "monitors", filepath.Base(file))
	monitor := objects(t, file)[0]
	if !monitor.selects(workload) {
		t.Errorf("%s selects %v, want %v", file, monitor.Spec.Selector, workload.Spec.Template.Metadata)
	}
	e := monitor.Spec.PodMetricsEndpoints[0]
	if flags[e.Port] == "" {
		t.Fatalf("%s names the port %q, want one of %v", file, e.Port, flags)
	}
	return Probe{
		Scheme: cmp.Or(e.Scheme, "http"), Flag: flags[e.Port], Path: cmp.Or(e.Path, "/metrics"),
		HasToken: e.Authorization.Credentials.Key != "",
	}
}
