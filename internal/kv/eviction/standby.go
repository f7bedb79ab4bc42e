package eviction

// standby is a source of artifacts that the user has not asked for.
type standby interface{ OnlyForKeptRows() }

// IsStandby reports whether a repair.Source counts only while nodes may keep rows that their log lacks.
func IsStandby(source any) bool {
	_, ok := source.(standby)
	return ok
}

// Uses reports whether a fold of a log with this policy uses a repair.Source, which may be nil.
func (p Policy) Uses(source any) bool {
	return source != nil && (!IsStandby(source) || p.HasKeptRows())
}
