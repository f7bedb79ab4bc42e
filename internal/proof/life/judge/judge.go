// Package judge decides whether a life has kept the guarantees of docs/guarantees.md.
// It reads buckets with plain nats.go, and shares no code with the product.
package judge

import (
	"fmt"

	"github.com/typedfold/fold/internal/proof/life/record"
)

// Result is the outcome of one check.
type Result struct {
	// Subject names the guarantee, and Claim the part of it that is checked.
	Subject, Claim string
	// Cases counts how often the claim was put to the test. A check without a case has shown nothing.
	Cases int
	// Findings describe the cases in which the claim was false.
	Findings []string
}

func (r *Result) fail(format string, args ...any) {
	r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
}

var checks = []struct {
	subject, claim string
	run            func(*history, *Result)
}{
	{"Cursor", "hooks have returned for every row that is read", hooksComeFirst},
	{"Crash", "a restart finds what was durable", durableRowsSurvive},
	{"Hooks", "Load runs once, then Apply in order", hooksRunInOrder},
	{"Hooks", "a map that Follow keeps equals its two tables", followedMapsEqualTheTables},
	{"Hooks", "Follow gets a batch of two tables in one call", followedBatchesAreWhole},
	{"Order", "no cursor or revision goes back", nothingGoesBack},
	{"Read your write", "after a write", readsOwn(record.Write)},
	{"Read your write", "after Commit", readsOwn(record.Commit)},
	{"Read your write", "after WaitApplied", readsWhatWasWaitedFor},
	{"NATS is down", "reads continue, and Status reports it", readsContinue},
	{"Deletes", "a deleted row is gone", deletesAreApplied},
	{"Deletes", "a compaction removes the old markers", compactionsRemoveMarkers},
	{"Deletes", "a compaction keeps a row that is written meanwhile", compactionsKeepRows},
	{"Bad data", "an invalid value is listed, and is no row", badDataIsRejected},
	{"Writes", "an Update replaces the revision that it names", updatesFormAChain},
	{"Writes", "a refused write is not stored", refusedWritesAreAbsent},
	{"Writes", "a batch is stored whole", batchesAreStoredWhole},
	{"Batches", "a live fold shows all of a batch or none", batchesShowWhole},
	{"Fresh reads", "after Sync", syncIsFresh},
	{"Fresh reads", "Sync of the registry has what a plain watcher had", registrySyncIsFresh},
	{"Fresh reads", "Sync finds a delete whose marker a cleaner removed", syncFindsRemovedMarkers},
	{"Scope", "no row outside the scope is read", scopesHold},
	{"Ready", "with NATS, only once caught up", readyMeansCaughtUp},
	{"Ready", "without NATS, within seconds", readyWithoutNATS},
	{"Ready", "an empty start is reported, and not rendered", emptyStartsAreReported},
	{"Fleet", "after fold wait, every node serves the bucket", fleetWaitIsTrue},
	{"Fleet", "after fold wait, Render has loaded the change", fleetWaitCoversRender},
	{"Revocation", "a strictly ready node serves what any wait has covered", strictNodesServeWaits},
	{"Fence", "a new leader reads all earlier writes, and no more are stored", leadersReadEarlierWrites},
	{"Fence", "no other writer succeeds after Campaign", othersAreFencedOut},
	{"Names", "no two processes have one name at once", namesAreExclusive},
}

// History runs every check on the records of a life. buckets is what NATS holds at its end.
func History(records []record.Record, buckets Buckets) []Result {
	h := newHistory(records, buckets)
	results := make([]Result, len(checks))
	for i, c := range checks {
		results[i] = Result{Subject: c.subject, Claim: c.claim}
		c.run(h, &results[i])
	}
	for _, a := range answers {
		results = append(results, a.judge(h))
	}
	return results
}
