package foldprom

import runtime "github.com/typedfold/fold/runtime"

func perReconciler(name, help string, value func(runtime.ReconcileStatus) float64) metric {
	return define(name, help, func(s *scrape) {
		for _, r := range s.Reconcilers {
			s.set(value(r), r.Table)
		}
	}, "table")
}
