package resident

// EntryAt returns the entry at a key, or nil. It may run concurrently with Store.
func (m *Map) EntryAt(hash uint64, key any) *Entry {
	e := m.slotFor(*m.slots.Load(), hash, key).entry.Load()
	if e == nil || !m.equal(e.Key, key) { // Store may have given the slot to another key
		return nil
	}
	return e
}
