package judge

import "github.com/typedfold/fold/internal/proof/life/record"

// answer is what a trial must see.
type answer struct {
	subject, claim string
	question       record.Question
	want           string
}

var answers = []answer{
	{"Read your write", "a Put that the watch skips", record.AfterSkippedPut, "old value: false"},
	{"Fresh reads", "WaitApplied for a write that the watch skips", record.AfterSkippedWait, "old value: false"},
	{"Fresh reads", "Sync after a write that the watch skips", record.AfterSkippedSync, "old value: false"},
	{"Batches", "a batch that is larger than a commit shows whole", record.CommitsOfABatch, "1"},
	{"Derived values", "a function that fails rejects only its row", record.AfterDeriveFails, "rows old and new, values old and new, 1 rejected"},
	{"Reconcile", "calls go on until one succeeds on the current row", record.AfterReconcileFails, "succeeded: true, overlapped: false"},
	{"Deletes", "an audit finds a delete whose marker was purged", record.AfterPurgedMarker, "kept row old, deleted row absent"},
	{"Expired cursor", "a repair keeps evicted rows, and marks them", record.AfterExpiry, "evicted row old, changed row new, 1 unconfirmed"},
	{
		"Bucket re-created or restored", "a fold keeps its rows until it may adopt the bucket",
		record.AfterNewBucket, "stopped: true, rows old and old, then absent and new",
	},
	{"Schema change", "a new table and its index have the stored rows", record.AfterNewTable, "row old, 1 in the index, 1 rejected"},
	{"Same release, same rows", "upgraded nodes serve what a new one does", record.AfterRollout, "kept at 1, changed at 3, added at 4, 1 rejected"},
	{"Same release, same rows", "nodes that were rolled back serve what a new one does", record.AfterRollback, "kept at 1, 3 rejected"},
	{
		"Evicted rows", "a fleet with fold.KeepEvictedRows keeps its rows through a rollout",
		record.AfterReplacing, "0 lost, 0 revived, 0 wrong",
	},
	{"Full disk", "commits wait for room, and reads go on", record.OnAFullDisk, "row old, then new"},
	{"Locking", "a store in use does not open", record.OnASecondOpen, "refused: true, row old"},
	{"Revocation", "a node that was forgotten is not ready", record.AfterForgetting, "ready: false, row valid"},
	{"Names", "a silent owner's context ends before its name is taken", record.WhenTheNameIsTaken, "ended: true"},
	{"Lead and Elect", "a term lasts until its work has returned", record.WhileWorkReturns, "another leads: false"},
	{"Lead and Elect", "a silent leader's context ends before another wins", record.WhenAnotherWins, "ended: true"},
	{"Lead and Elect", "a winner reads what was written before it won", record.WhenWorkBegins, "row later"},
}

func (a answer) judge(h *history) Result {
	result := Result{Subject: a.subject, Claim: a.claim}
	for _, r := range h.byKind[record.Saw] {
		if r.Question != a.question {
			continue
		}
		result.Cases++
		if r.Answer != a.want {
			result.fail("%s %s: it saw %q %s, want %q", clock(r.End), r.Process, r.Answer, r.Question, a.want)
		}
	}
	return result
}
