package deploytest

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestManifestsAreComplete(t *testing.T) {
	const dir = "../../../deploy/kubernetes/"
	for _, s := range Read(t, dir, "*.yaml") { // which checks the ports, the probes and the PodMonitor
		t.Run(s.File, func(t *testing.T) {
			all := objects(t, dir+s.File)
			workload := all[0]
			hasBudget := slices.ContainsFunc(all, func(o object) bool {
				return o.Kind == "PodDisruptionBudget" && o.selects(workload) && o.Spec.MaxUnavailable == 1
			})
			if n := workload.Spec.Replicas; n > 1 && !hasBudget {
				t.Errorf("a drain may evict all %d pods, want a PodDisruptionBudget that allows one", n)
			}
			unavailable := workload.Spec.Strategy.RollingUpdate.MaxUnavailable
			keepsOldPods := unavailable != nil && *unavailable == 0
			if workload.Kind == "Deployment" && !keepsOldPods {
				t.Error("a rollout may end an old pod before a new one is ready, want maxUnavailable: 0")
			}

			c := workload.Spec.Template.Spec.Containers[0]
			limit, heap := mebibytes(t, c.Resources.Limits.Memory), 0
			for _, v := range c.Env {
				if v.Name == "GOMEMLIMIT" {
					heap = mebibytes(t, strings.TrimSuffix(v.Value, "B"))
				}
			}
			sizesItself := s.File == "router.yaml" // a store on a disk takes its budget from the limit
			heapFits := heap > 0 && heap <= limit*3/4
			if !sizesItself && !heapFits {
				t.Errorf("GOMEMLIMIT is %d MiB, want 1 to %d under a limit of %d", heap, limit*3/4, limit)
			}
		})
	}
}

func mebibytes(t *testing.T, quantity string) int {
	t.Helper()
	for unit, factor := range map[string]int{"Mi": 1, "Gi": 1024} {
		if number, ok := strings.CutSuffix(quantity, unit); ok {
			n, err := strconv.Atoi(number)
			check(t, err)
			return n * factor
		}
	}
	t.Fatalf("the amount of memory is %q, want one in Mi or Gi", quantity)
	return 0
}
