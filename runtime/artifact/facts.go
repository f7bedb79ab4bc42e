package artifact

import (
	"fmt"
	"maps"
	"slices"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// metadataOf returns the store metadata that a manifest repeats.
func metadataOf(s store.Store) (Manifest, error) {
	m := Manifest{Backend: s.Info().Backend, Format: s.Info().Format, Cursor: s.Cursor()}
	facts, err := layout.ReadFacts(s, m.Cursor)
	if err != nil {
		return m, err
	}
	m.Bucket, m.Log, m.Owed = facts.Bucket, facts.Log, facts.Audit
	m.Log.Floor = kv.Floor{} // only the store has it
	m.Log.SampledLast = false
	if m.HasScope = facts.Scope != nil; m.HasScope {
		if m.Scope, err = kv.ParseScope(string(facts.Scope)); err != nil {
			return m, fmt.Errorf("%w: %w", store.ErrCorrupt, err)
		}
	}
	m.Schemas, err = layout.Schemas(s)
	return m, err
}

// differs describes how the store's metadata has differs from the manifest m, or returns "". Before
// schema 3, manifests record only the cursor and perhaps the scope, and their stores have no other
// metadata.
func differs(m, has *Manifest) string {
	scope := m.HasScope
	if m.Schema < 3 && !has.HasScope {
		scope = false
	}
	switch {
	case has.Backend != m.Backend:
		return fmt.Sprintf("the store's backend is %q, the manifest says %q", has.Backend, m.Backend)
	case has.Cursor != m.Cursor:
		return fmt.Sprintf("the store opened at cursor %v, the manifest says %v", has.Cursor, m.Cursor)
	case has.Bucket != m.Bucket:
		return fmt.Sprintf("the store follows bucket %q, the manifest says %q", has.Bucket, m.Bucket)
	case has.HasScope != scope, has.HasScope && has.Scope.String() != m.Scope.String():
		return fmt.Sprintf("the store has scope %v, the manifest says %v", scopeText(has), scopeText(m))
	case has.Log.CreatedUnixNano != m.Log.CreatedUnixNano, has.Log.AgeLimit != m.Log.AgeLimit, !slices.Equal(has.Log.Samples, m.Log.Samples):
		return fmt.Sprintf("the store's log (created at %d) and the manifest's (created at %d) differ in creation time, age limit or samples", has.Log.CreatedUnixNano, m.Log.CreatedUnixNano)
	case has.Owed != m.Owed:
		return fmt.Sprintf("the store's pending audit is %v, the manifest says %v", has.Owed, m.Owed)
	case !maps.Equal(has.Schemas, m.Schemas):
		return "the store's schema records differ from the manifest's"
	}
	return ""
}

func scopeText(m *Manifest) string {
	if !m.HasScope {
		return "not recorded"
	}
	return m.Scope.String()
}
