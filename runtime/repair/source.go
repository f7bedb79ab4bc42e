package repair

import (
	"context"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

// Source supplies artifacts to restore from.
type Source interface {
	// Candidates returns the manifests of the available artifacts, best first. An empty list is not an error.
	Candidates(ctx context.Context) ([]Manifest, error)
	// Fetch downloads, verifies and opens an artifact. An error that matches ErrArtifactInvalid rules this artifact
	// out; any other may be transient.
	Fetch(ctx context.Context, m Manifest) (Artifact, error)
}

// Manifest describes an artifact.
type Manifest struct {
	// ID identifies the artifact in its source, in logs and in reports.
	ID      string
	Created time.Time
	// Cursor is the position that its contents are exactly consistent with.
	Cursor kv.Cursor
	// Scope is the exporting fold's scope. HasScope is false if it was not recorded.
	Scope    kv.Scope
	HasScope bool
	// Log and Owed are the exporting fold's log identity and pending audit.
	Log  kv.LogIdentity
	Owed kv.PendingAudit
	// Err is set if the source cannot read the artifact, which is then rejected with this error.
	Err error
}

// Artifact is an open, fetched artifact.
type Artifact interface {
	// Snapshot returns the contents. Its cursor is the actual one, which may differ from the manifest's.
	Snapshot() (store.Snapshot, error)
	// Manifest returns the manifest of the fetched copy.
	Manifest() Manifest
	// Close closes the artifact and removes the fetched files.
	Close() error
}
