// Package marks gives access to empty files in the directory of a store that package os can't reach, such as one in memory.
package marks

// Dir is such a directory.
type Dir interface {
	// Set creates or removes the file.
	Set(name string, present bool) error
	Has(name string) bool
}

// Source lets Of find the Dir of a store that embeds it, without adding to the store's API.
type Source struct{ dir Dir }

// NewSource returns the Source of dir.
func NewSource(dir Dir) Source { return Source{dir} }

func (s Source) marks() Dir { return s.dir }

// Of returns the store's Dir, or nil if it has none.
func Of(store any) Dir {
	if s, ok := store.(interface{ marks() Dir }); ok {
		return s.marks()
	}
	return nil
}
