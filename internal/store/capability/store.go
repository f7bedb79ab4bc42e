package capability

import (
	"context"
	"reflect"

	"github.com/typedfold/fold/internal/store/catchup"
	"github.com/typedfold/fold/internal/store/erase"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/store/progress"
	"github.com/typedfold/fold/internal/sys/budget"
	"github.com/typedfold/fold/runtime/store"
)

// Store has the capabilities of a store. Each may be zero.
type Store struct {
	// Erasures has the keys whose earlier values must leave the store's files.
	Erasures *erase.Queue
	// Damage is set when a read finds the store damaged.
	Damage *layout.DamageFlag
	// Marks is set if package os can't reach the store's directory.
	Marks layout.MarkDir
	// Turns returns the queue in which a fold that starts now catches up, or nil if it need not wait.
	Turns func() *catchup.Queue
	// Budget is the memory budget, to which the store's fold fits its buffers.
	Budget budget.Bytes
	// InMemory is true if the store ends with its process. Its fold then touches no file.
	InMemory bool
	// Scratch is a directory of the store's own for temporary files.
	Scratch string
	// Room returns an error if commits would be refused once that directory has so many more bytes.
	Room func(size uint64) error
	// Usage estimates the disk space of a range of keys.
	Usage progress.Usage
	// BeginScan tells the store that it is only read sequentially until end is called, so it need not cache blocks.
	BeginScan func() (end func())
	// Adopt replaces the store, which is empty, with the Pebble files in dir. That ends the store's fold, so after a
	// success it returns the error of ctx. It is nil unless somebody starts the fold again.
	Adopt func(ctx context.Context, dir string, a layout.Adoption) error
}

// Holder is embedded by a store, under a name that is not exported. It adds nothing to the store's API.
type Holder struct{ has Store }

func (h *Holder) held() *Store { return &h.has }

type holder interface{ held() *Store }

// Of returns the capabilities of a store. The store fills them in while it opens. If it embeds no Holder, all are nil.
func Of(s store.Store) *Store {
	if h, ok := s.(holder); ok {
		return h.held()
	}
	return new(Store)
}

// GroupHolder is embedded by a store or a snapshot that may have a row file.
type GroupHolder struct {
	owner  store.Getter
	source groups.Source
}

// HoldGroups returns the value for owner to embed.
func HoldGroups(owner store.Getter, source groups.Source) GroupHolder {
	return GroupHolder{owner, source}
}

func (h *GroupHolder) heldGroups() *GroupHolder { return h }

type groupHolder interface{ heldGroups() *GroupHolder }

// Groups returns the groups of a store or a snapshot, as a groups.Source does. The file is nil if it has none.
//
// A wrapper has none unless it is a Source itself. Its Get may change what the store returns, as one that decrypts does, and a
// read of the file would bypass that.
func Groups(g store.Getter) (f groups.File, asOf uint64) {
	switch s := g.(type) {
	case groups.Source:
		return s.Groups()
	case groupHolder:
		if h := s.heldGroups(); h.owner == g {
			return h.source.Groups()
		}
	}
	return nil, 0
}

var storeLosses = []loss{
	{reflect.TypeFor[holder](), "purged values stay in the files, damage is not shown in the status, " +
		"batches ignore the memory budget, and nodes that share memory take no turns"},
}

// HiddenByStore returns what a fold loses because s is a wrapper.
func HiddenByStore(s store.Store) []string { return hidden(s, storeLosses) }
