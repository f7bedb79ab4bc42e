package layout

// MarkDir gives access to empty files in the directory of a store that package os can't reach, such as one in memory.
type MarkDir interface {
	// Set creates or removes the file.
	Set(name string, present bool) error
	Has(name string) bool
}

// MarkSource lets marksOf find the MarkDir of a store that embeds it, without adding to the store's API.
type MarkSource struct{ dir MarkDir }

// NewMarkSource returns the MarkSource of dir.
func NewMarkSource(dir MarkDir) MarkSource { return MarkSource{dir} }

func (s MarkSource) marks() MarkDir { return s.dir }

// marksOf returns the store's MarkDir, or nil if it has none.
func marksOf(store any) MarkDir {
	if s, ok := store.(interface{ marks() MarkDir }); ok {
		return s.marks()
	}
	return nil
}
