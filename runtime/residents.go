package fold

import (
	"hash/maphash"

	"github.com/typedfold/fold/internal/row/index"
)

// findResident returns what the residents hold at k, or nil. That is a *derivedRow if the table has derived values, and
// otherwise the message. Residents have canonical keys, so k is converted only after a miss.
func findResident[K Key](t *table, k K) any {
	t.gate.Pass()
	equal := func(key anyKey) bool { return *key.(*K) == k }
	held := t.residents.Find(maphash.Comparable(t.seed, k), equal)
	if held == nil && t.respellKey(&k) {
		held = t.residents.Find(maphash.Comparable(t.seed, k), equal)
	}
	return held
}

// residentMessage returns the message in a result of findResident.
func residentMessage(held any) any {
	if row, ok := held.(*derivedRow); ok {
		return row.message
	}
	return held
}

// setResident sets what the residents hold at k, or deletes the row if held is nil.
func (t *table) setResident(k anyKey, held any) {
	hash, e := t.newEntry(t.seed, k)
	e.Value = held
	if t.lookups != nil {
		key, _ := t.keyText(k) // k was parsed from it
		old := t.residents.Find(hash, func(other anyKey) bool { return t.equalKeys(other, k) })
		t.lookups.Change(key, residentMessage(old), index.Row{Key: e.Key, Value: residentMessage(held)})
	}
	t.residents.Store(hash, e)
	if row, ok := held.(*derivedRow); ok && row.failure == nil && !t.hasDerived.Load() {
		t.hasDerived.Store(true)
	}
}

// held returns what the residents hold after the event.
func (e *rowEvent) held() any {
	if e.derived != nil {
		return e.derived
	}
	return e.value
}
