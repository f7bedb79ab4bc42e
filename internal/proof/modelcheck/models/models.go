// Package models contains the models of folds, artifacts, fences and append streams. They call production code for their
// decisions: the pure functions of runtime/protocol (the kernels) and machine.M.Step.
//
// A world is one configuration of a model. Its forge holds the hooks with which a mutation injects a bug. The truth is the
// result of applying every put and delete ever written, whether or not the log still retains them.
package models

import (
	"encoding/binary"
	"hash/maphash"
	"slices"

	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// All returns the models in the order in which they run.
func All() []modelcheck.Case {
	return slices.Concat(
		appliedModels(),
		badRowModels(),
		derivedModels(),
		repairModels(),
		publishModels(),
		leaseModels(),
		relistOrderModels(),
		fleetModels(),
		liveModels(),
		incarnationModels(),
		markerModels(),
		removalModels(),
		censusModels(),
		leaderModels(),
		rowFileModels(),
		syncModels(),
		sharedProofModels(),
		wholeModels(),
		settledModels(),
		appendModels(),
		fenceModels(),
		firstFenceModels(),
		twoLeadersModels(),
		uniqueModels(),
		electionModels(),
		sessionModels(),
		logStartModels(),
		projectionModels(),
		servedModels(),
		servedAllModels(),
		renderModels(),
		startModels(),
		permitModels(),
		spareModels(),
		healModels(),
		busyRowModels(),
		expiryModels(),
		undoModels(),
		reloadModels(),
		trimModels(),
		doubtModels(),
		revivedModels(),
		planModels(),
		reconcileModels(),
		partingModels(),
		pageModels(),
	)
}

// Mutations returns the deliberately broken models. Each falsifies one input of a decision or undoes one step.
func Mutations() []modelcheck.Mutation {
	return slices.Concat(
		appliedMutations(),
		badRowMutations(),
		derivedMutations(),
		repairMutations(),
		publishMutations(),
		leaseMutations(),
		relistOrderMutations(),
		fleetMutations(),
		liveMutations(),
		incarnationMutations(),
		markerMutations(),
		removalMutations(),
		censusMutations(),
		leaderMutations(),
		rowFileMutations(),
		syncMutations(),
		sharedProofMutations(),
		wholeMutations(),
		settledMutations(),
		appendMutations(),
		fenceMutations(),
		firstFenceMutations(),
		twoLeadersMutations(),
		uniqueMutations(),
		electionMutations(),
		sessionMutations(),
		logStartMutations(),
		projectionMutations(),
		servedMutations(),
		servedAllMutations(),
		renderMutations(),
		startMutations(),
		permitMutations(),
		spareMutations(),
		healMutations(),
		busyRowMutations(),
		expiryMutations(),
		undoMutations(),
		reloadMutations(),
		trimMutations(),
		doubtMutations(),
		revivedMutations(),
		planMutations(),
		reconcileMutations(),
		partingMutations(),
		pageMutations(),
	)
}

var stateSeed = maphash.MakeSeed()

// encodeByHash encodes a state that has no pointers. The search keeps only 64 bits of an encoding anyway, and this is
// much faster than fmt for a state with unexported fields of the product.
func encodeByHash[S comparable](s S, out []byte) []byte {
	return binary.LittleEndian.AppendUint64(out, maphash.Comparable(stateSeed, s))
}
