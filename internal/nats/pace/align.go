package pace

import "time"

// Align shortens a wait by less than step, so that it ends at a multiple of step on the wall clock. Requests of nodes whose
// clocks agree then reach a server together. Waking up costs an idle server about as much as a small request.
func Align(wait, step time.Duration) time.Duration {
	end := time.Now().Add(wait)
	return wait - end.Sub(end.Truncate(step))
}
