package layout

import "github.com/typedfold/fold/runtime/store"

// KnowsGap reports whether a store with a pending audit has recorded where the updates that it has missed begin.
// Earlier releases did not.
func KnowsGap(g store.Getter) (bool, error) {
	r := metaReader{from: g}
	knows := r.bytes(metaComplete) != nil || r.bytes(MetaLoadDoubt) != nil
	return knows, r.err
}
