package models

import (
	"github.com/typedfold/fold/internal/fold/write/unique"
	"github.com/typedfold/fold/internal/proof/modelcheck"
)

// This file has the worlds of the unique model, and a mutation for each rule of the protocol.

func uqCreate(row uqRow, values uqValues) uqWrite {
	return uqWrite{row: row, values: values, creates: true}
}
func uqPut(row uqRow, values uqValues) uqWrite { return uqWrite{row: row, values: values} }
func uqBusyPut(row uqRow, values uqValues) uqWrite {
	return uqWrite{row: row, values: values, isBusy: true}
}
func uqDelete(row uqRow) uqWrite { return uqWrite{row: row, deletes: true} }

var (
	uqRace = uqWorld{
		name: "unique/three writers", times: []uint8{2, 22}, reaches: []string{uqRetaken},
		writers: [][]uqWrite{{uqCreate(uqA, uqX), uqDelete(uqA)}, {uqCreate(uqB, uqX)}, {uqPut(uqC, uqX)}},
	}
	uqNewEpoch = uqWorld{
		name: "unique/an epoch begins", times: []uint8{9, 10, 11, 12, 14}, reaches: []string{uqRetaken, uqCancelled},
		writers: [][]uqWrite{{uqCreate(uqA, uqX), uqDelete(uqA)}, {uqCreate(uqB, uqX)}},
	}
	uqStall = uqWorld{
		name: "unique/a chain is forgotten", times: []uint8{0, 10, 13, 15, 16}, reaches: []string{uqRetaken},
		writers: [][]uqWrite{{uqCreate(uqA, uqX), uqDelete(uqA)}, {uqCreate(uqB, uqX)}},
	}
	uqKept = uqWorld{
		name: "unique/a value moves", times: []uint8{2}, reaches: []string{uqRetaken},
		rows: []uqMessage{{row: uqA, values: uqX}},
		writers: [][]uqWrite{
			{uqPut(uqA, uqX|uqY)}, {uqPut(uqA, 0), uqCreate(uqB, uqX)}, {uqPut(uqA, uqX)},
		},
	}
	uqExisting = uqWorld{
		name: "unique/a create finds its row", times: []uint8{2},
		rows:    []uqMessage{{row: uqA, values: uqY}, {row: uqB, values: uqX}},
		writers: [][]uqWrite{{uqCreate(uqA, uqX)}, {uqDelete(uqA)}, {uqPut(uqB, uqY)}},
	}
	uqTwoValues = uqWorld{
		name: "unique/two values", times: []uint8{2, 3, 5, 6}, overwrites: true,
		reaches: []string{uqRetaken, uqCancelled},
		writers: [][]uqWrite{{uqCreate(uqA, uqX|uqY), uqDelete(uqA)}, {uqCreate(uqB, uqX)}},
	}
	uqSameValues = uqWorld{
		name: "unique/rivals for two values", times: []uint8{2}, reaches: []string{uqCancelled, uqReused},
		writers: [][]uqWrite{{uqCreate(uqA, uqX|uqY)}, {uqCreate(uqB, uqX|uqY)}, {uqCreate(uqC, uqX)}},
	}
	uqBusyRow = uqWorld{
		name: "unique/a busy row", times: []uint8{2, 5, 6}, overwrites: true,
		reaches: []string{uqRetaken, uqShared, uqReused},
		rows:    []uqMessage{{row: uqA, values: uqX}},
		writers: [][]uqWrite{
			{uqBusyPut(uqA, uqX), uqPut(uqA, uqX)},
			{uqDelete(uqA), uqPut(uqA, uqX), uqDelete(uqA), uqCreate(uqB, uqX)},
		},
	}
	uqTwoSharers = uqWorld{
		name: "unique/two writers share a row", times: []uint8{2, 3, 6, 7}, reaches: []string{uqRetaken, uqReused},
		rows:    []uqMessage{{row: uqA, values: uqX}},
		writers: [][]uqWrite{{uqBusyPut(uqA, uqX), uqDelete(uqA), uqCreate(uqB, uqX)}, {uqBusyPut(uqA, uqX)}},
	}
	uqBusyNewEpoch = uqWorld{
		name: "unique/a busy row as an epoch begins", times: []uint8{9, 10, 12}, reaches: []string{uqRetaken, uqShared},
		rows: []uqMessage{{row: uqA, values: uqX}},
		writers: [][]uqWrite{
			{uqBusyPut(uqA, uqX), uqCreate(uqA, uqX)}, {uqDelete(uqA), uqCreate(uqB, uqX)},
		},
	}
)

func uniqueModels() (all []modelcheck.Case) {
	for _, w := range []uqWorld{
		uqRace, uqNewEpoch, uqStall, uqKept, uqExisting, uqTwoValues, uqSameValues, uqBusyRow, uqTwoSharers,
		uqBusyNewEpoch,
	} {
		all = append(all, modelcheck.CaseOf(w.model(), modelcheck.Options{}))
	}
	return all
}

// uqForge has a field for each mutation. uniqueMutations describes them.
type uqForge struct {
	noClaim, noEpochs, skipsPreviousEpoch, noCondition, reservesNothing bool
	neverRenews, neverCatchesUp, readsHeadEarly, sendsDoomedCreate      bool
	outlastsEpoch, outlastsPreviousEpoch, outlastsLease                 bool
	followsOwnShare, sharesOneEpoch, datesBySending                     bool

	// verdict replaces that of Judge.
	verdict func(uqStep, *uqTaking, unique.Verdict) unique.Verdict
}

// uqAppendsIf returns a forge that replaces one verdict with Append, where a condition holds.
func uqAppendsIf(replaced unique.Verdict, applies func(uqStep, *uqTaking) bool) uqForge {
	return uqForge{verdict: func(s uqStep, t *uqTaking, verdict unique.Verdict) unique.Verdict {
		if verdict == replaced && applies(s, t) {
			return unique.Append
		}
		return verdict
	}}
}

func uniqueMutations() (all []modelcheck.Mutation) {
	add := func(w uqWorld, name, property string, f uqForge, ignore ...string) {
		w.forge, w.reaches = f, nil
		o := modelcheck.Options{Ignore: ignore}
		all = append(all, modelcheck.MutationOf(w.name+": "+name, w.model(), o, property, 50))
	}
	add(uqRace, "a row has no claim", uqUnique, uqForge{noClaim: true})
	add(uqRace, "IDs have no epoch", uqFreshID, uqForge{noEpochs: true})
	add(uqRace, "the view is not renewed in each epoch", uqUnique, uqForge{neverRenews: true})
	add(uqRace, "the view does not catch up after a duplicate", uqUnique, uqForge{neverCatchesUp: true})
	add(uqNewEpoch, "the previous epoch needs no claim", uqUnique, uqForge{skipsPreviousEpoch: true})
	add(uqNewEpoch, "a row is sent after its epoch", uqUnique, uqForge{outlastsEpoch: true})
	add(uqStall, "a claim in the previous epoch lasts through this one", uqUnique,
		uqForge{outlastsPreviousEpoch: true}, uqFreshID)
	add(uqKept, "a put that keeps a value has no condition", uqUnique, uqForge{noCondition: true})
	add(uqExisting, "the create is sent although its value is taken", uqUnique, uqForge{sendsDoomedCreate: true})

	add(uqTwoValues, "a further value is not reserved", uqUnique, uqForge{reservesNothing: true})
	add(uqTwoValues, "a row is sent after its lease", uqUnique, uqForge{outlastsLease: true})
	add(uqTwoValues, "the head is read before a reservation is settled", uqUnique, uqForge{readsHeadEarly: true})
	add(uqTwoValues, "a reservation is ignored", uqUnique,
		uqAppendsIf(unique.SettleRow, func(uqStep, *uqTaking) bool { return true }))
	add(uqTwoValues, "the row of an old reservation is not cancelled", uqUnique,
		uqAppendsIf(unique.SettleRow, func(s uqStep, t *uqTaking) bool { return s.now > t.linkAt }))
	add(uqTwoValues, "an overwritten reservation is not waited for", uqUnique,
		uqAppendsIf(unique.Wait, func(_ uqStep, t *uqTaking) bool { return t.isGone }))

	add(uqBusyRow, "a share is not waited for", uqUnique,
		uqAppendsIf(unique.Wait, func(_ uqStep, t *uqTaking) bool { return !t.isGone }))
	add(uqBusyRow, "a share is waited for only during its lease", uqUnique,
		uqAppendsIf(unique.Wait, func(s uqStep, t *uqTaking) bool {
			return s.now-t.linkAt > uqTicks(uqEpochs.Lease())
		}))
	followsOwn := uqAppendsIf(unique.Wait, func(s uqStep, t *uqTaking) bool {
		return s.link(t).Note == uqShareNotes[s.write.row]
	})
	followsOwn.followsOwnShare = true
	add(uqBusyRow, "a row's claim follows its own live share", uqUnique, followsOwn)
	add(uqTwoSharers, "a writer dates its own share by when it sent it", uqUnique, uqForge{datesBySending: true})
	add(uqBusyNewEpoch, "a share in one of two epochs serves later puts", uqUnique, uqForge{sharesOneEpoch: true})
	return all
}
