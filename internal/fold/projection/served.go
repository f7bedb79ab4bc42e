package projection

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/groups"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	// metaVersion holds versionFormat, then the version of the apply that computed the rows.
	metaVersion   = "projection"
	versionFormat = 1
	// metaTakeover exists while the rows of the rebuild area are served.
	metaTakeover = "takeover"
)

func versionOp(version string) store.Op {
	return store.Op{Key: store.MetaKey(metaVersion), Value: append([]byte{versionFormat}, version...)}
}

// VersionOf returns the version of a store's rows, or false if it is not the store of a projection.
func VersionOf(g store.Getter) (version string, ok bool, err error) {
	b, err := store.Meta(g, metaVersion)
	if err != nil || b == nil {
		return "", false, err
	}
	if len(b) == 0 || b[0] != versionFormat {
		return "", false, fmt.Errorf("%w: the projection record has format %x", store.ErrFormat, b[:min(len(b), 1)])
	}
	return string(b[1:]), true, nil
}

// Served is a projection's store as reads see it. During a takeover that is the rebuild area, whose rows are meanwhile
// copied to their usual place.
type Served struct {
	store.Store
	rebuilt *area

	mu       sync.RWMutex // held to begin a read, so that none begins on rows that are being replaced
	current  store.Store
	switches atomic.Uint64
}

func (s *Served) serve(from store.Store) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = from
	s.switches.Add(1)
}

// TakingOver reports whether the rebuild area is served.
func (s *Served) TakingOver() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.current == store.Store(s.rebuilt)
}

// Get reads a served key.
func (s *Served) Get(key []byte, v *store.Value) (bool, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.current.Get(key, v)
}

// Iter iterates over served keys.
func (s *Served) Iter(o store.IterOptions) (store.Iterator, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.current.Iter(o)
}

// Snapshot returns a view of what is served.
func (s *Served) Snapshot() (store.Snapshot, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.current.Snapshot()
}

// Groups implements groups.Source. The rebuild area has none.
func (s *Served) Groups() (groups.File, uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return capability.Groups(s.current)
}

// Cursor returns the cursor of what is served.
func (s *Served) Cursor() kv.Cursor {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.current.Cursor()
}

// Count returns the result of kept, which counts the usual rows. If those were being replaced meanwhile, it scans.
func (s *Served) Count(kept func() (uint64, error), scan func(store.Getter) (uint64, error)) (uint64, error) {
	before := s.switches.Load()
	if !s.TakingOver() {
		n, err := kept()
		if s.switches.Load() == before {
			return n, err
		}
	}
	return scan(s)
}

// Export fails during a takeover.
func (s *Served) Export(ctx context.Context, dir string) error {
	if s.TakingOver() {
		return errors.New("rebuilt rows are being moved into place; export again when the projection is live")
	}
	return s.Store.Export(ctx, dir)
}
