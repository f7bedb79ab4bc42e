package client_test

import (
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit/natstest"
)

// requirements lists the checks that also run on three replicas.
var requirements = []struct {
	name string
	r    requirement
}{
	{"MatchAtTheTailIsAppended", matchAtTheTailIsAppended},
	{"MissAppendsNothing", missAppendsNothing},
	{"MatchBelowOrAboveTheTailMisses", matchBelowOrAboveTheTailMisses},
	{"OneOfRacingMatchesWins", oneOfRacingMatchesWins},
	{"MissReportsTheTail", missReportsTheTail},
	{"SessionSurvivesAMiss", sessionSurvivesAMiss},
	{"MissLeavesLaterBatchesAlone", missLeavesLaterBatchesAlone},
	{"MissesLeaveOtherWritersAlone", missesLeaveOtherWritersAlone},
	{"MissCarriesTailAndResent", missCarriesTailAndResent},
	{"MissWithoutResendIsDefinite", missWithoutResendIsDefinite},
	{"ResentMatchIsMarked", resentMatchIsMarked},
	{"LostMatchIsAppendedOnce", lostMatchIsAppendedOnce},
	{"MatchesAreExactlyOnce", matchesAreExactlyOnce},
	{"PlainAppendIsAtLeastOnce", plainAppendIsAtLeastOnce},
	{"OneShotAppendIsNotRetried", oneShotAppendIsNotRetried},
	{"MissAndMismatchOverEveryProtocol", missAndMismatchOverEveryProtocol},
	{"MatchIsNeverMerged", matchIsNeverMerged},
	{"MatchIsCheckedAtTheCursor", matchIsCheckedAtTheCursor},
	{"TokenIsAtMost36Bytes", tokenIsAtMost36Bytes},
	{"UnfencedStreamAdmitsOnlyNoToken", unfencedStreamAdmitsOnlyNoToken},
	{"OnlyTheInstalledTokenIsAdmitted", onlyTheInstalledTokenIsAdmitted},
	{"RefusalOutlastsRestartsAndTrims", refusalOutlastsRestartsAndTrims},
	{"OnlyFenceChangesTheToken", onlyFenceChangesTheToken},
	{"NoStaleAppendFollowsAFence", noStaleAppendFollowsAFence},
	{"FenceEndsLiveSessions", fenceEndsLiveSessions},
	{"IdleSessionStaysFencedWhenItsTokenReturns", idleSessionStaysFencedWhenItsTokenReturns},
	{"FenceEndsIdleProducers", fenceEndsIdleProducers},
	{"AppendInFlightIsAdmittedOrRefused", appendInFlightIsAdmittedOrRefused},
	{"ClosingAFencedProducerChangesNothing", closingAFencedProducerChangesNothing},
	{"FenceWithTheSameTokenChangesNothing", fenceWithTheSameTokenChangesNothing},
	{"EmptyTokenClearsTheFence", emptyTokenClearsTheFence},
	{"TakeoverNeedsNoRead", takeoverNeedsNoRead},
	{"ConcurrentFencesBothReturn", concurrentFencesBothReturn},
	{"EveryNodeReadsTheInstalledToken", everyNodeReadsTheInstalledToken},
	{"FencedOutErrorIsTyped", fencedOutErrorIsTyped},
	{"FencedOutIsPermanent", fencedOutIsPermanent},
	{"AnyClientMayFence", anyClientMayFence},
	{"FenceMayBeRepeated", fenceMayBeRepeated},
	{"TokenIsCheckedBeforeTheMatch", tokenIsCheckedBeforeTheMatch},
	{"RetryIsRefusedAfterALaterFence", retryIsRefusedAfterALaterFence},
	{"PresentingLeavesTheClientUnchanged", presentingLeavesTheClientUnchanged},
	{"SequenceNumbersHaveNoGaps", sequenceNumbersHaveNoGaps},
}

// TestReplicas checks the requirements on a stream with three copies.
func TestReplicas(t *testing.T) {
	t.Parallel()
	cluster := natstest.NewCluster(t, 3)
	urls := cluster.Servers[0].URL() + "," + cluster.Servers[1].URL() + "," + cluster.Servers[2].URL()
	for _, r := range requirements {
		t.Run(r.name, func(t *testing.T) { run(t, urls, client.StreamConfig{Replicas: 3, Memory: true}, r.r) })
	}
}
