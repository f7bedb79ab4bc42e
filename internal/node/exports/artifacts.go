// Package exports publishes a node's store as an artifact on a schedule, and starts a node from the newest one. A lease
// lets one node export at a time.
package exports

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/node/base"
	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/node/peers"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/transport"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/lease"
	"github.com/typedfold/fold/runtime/natskv"
	"github.com/typedfold/fold/runtime/protocol"
	"github.com/typedfold/fold/runtime/store"
)

// Artifacts are the artifacts of one bucket, as one node uses them.
type Artifacts struct {
	base.Config
	// Source is for the node's repair options.
	Source *Source

	side   *sidebucket.Set
	store  objects.Store
	inNATS bool
	// The turns to download have a bucket of their own, since whoever may write one key can erase all by a rollup header.
	leases, turns *natskv.Bucket
	holder        string
	// own holds the artifacts of the node's scope.
	own       *series
	downloads downloadReport
	// downloaded is the progress of the running download, and fetching counts the artifacts that are fetched or open.
	downloaded atomic.Pointer[transport.Progress]
	fetching   atomic.Int32
}

// series is the artifacts of all nodes with one scope.
type series struct {
	key string
	transport.Source
}

// NewArtifacts returns the artifacts in s, or in NATS if s is nil. It contacts neither.
func NewArtifacts(c base.Config, s objects.Store, scope kv.Scope, kinds ...store.Kind) (_ *Artifacts, err error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	a := &Artifacts{Config: c, side: sidebucket.Of(c.JS, c.Bucket, natsperm.Request), store: s, inNATS: s == nil, holder: rand.Text()}
	_ = artifact.CleanStages(a.scratch()) // what a killed process left; each export and download tries again
	name := sidebucket.Manifests.Bucket(c.Bucket)
	if a.leases, err = natskv.LazyBind(c.JS, name, natskv.BucketConfig{}); err != nil {
		return nil, err
	}
	if a.turns, err = natskv.LazyBind(c.JS, sidebucket.Turns.Bucket(c.Bucket), natskv.BucketConfig{}); err != nil {
		return nil, err
	}
	if a.inNATS {
		if a.store, err = natsstore.Open(c.JS, name, objects.Options{}); err != nil {
			return nil, err
		}
	}
	keys := []string{c.Bucket}
	if !scope.IsAll() { // it can also restore from the nodes that follow the whole bucket
		keys = []string{peers.SeriesKey(c.Bucket, scope), c.Bucket}
	}
	a.Source = &Source{a: a, scope: scope, damaged: map[string]error{}}
	for _, key := range keys {
		s, err := a.seriesAt(key)
		if err != nil {
			return nil, err
		}
		s.Artifact = artifact.Options{Kinds: kinds, Resume: a.downloadFolder()}
		a.Source.series = append(a.Source.series, s)
	}
	a.own = a.Source.series[0]
	return a, nil
}

func (a *Artifacts) seriesAt(key string) (*series, error) {
	t, err := transport.New(transport.Options{Store: a.store, Key: key, Progress: func(p transport.Progress) {
		if !p.Upload {
			a.downloaded.Store(&p)
		}
	}})
	return &series{key, transport.Source{Transport: t, Scratch: a.scratch()}}, err
}

// scratch is on the store's file system, so that an export links the files.
func (a *Artifacts) scratch() string { return filepath.Join(a.Dir, layout.ArtifactsFolder) }

func (a *Artifacts) lease(in *natskv.Bucket, key string) (*lease.Lease, error) {
	return lease.New(lease.Options{Bucket: in, Key: key, Holder: a.holder})
}

func leaseKey(s *series) string { return "export." + s.key }

// checkStore returns sidebucket.ErrForeign if the pointers would be read from a user's own bucket. Files need no such check
// before a download, since a manifest has their checksums.
func (a *Artifacts) checkStore(ctx context.Context) error {
	if !a.inNATS {
		return nil
	}
	if _, err := a.side.Find(ctx, sidebucket.Manifests); !errors.Is(err, sidebucket.ErrMissing) {
		return err
	}
	return nil
}

// removed reports whether the payload of the artifact n is missing, as when it had to make room.
func (a *Artifacts) removed(ctx context.Context, s *series, n newest) bool {
	if !a.inNATS || n.name == "" {
		return false
	}
	_, err := a.store.Stat(ctx, payloadKey(s.key, n.name))
	return errors.Is(err, objects.ErrNotFound)
}

// newest describes the artifact that a pointer refers to.
type newest struct {
	// name is "" if there is none that this build can read.
	name    string
	at      protocol.Position
	created time.Time
	// resume opens the watch that would follow a restore.
	resume kv.OpenRequest
	// doubt is 0 for an artifact of another log.
	doubt uint64
	// unreadable is true if there is a pointer that this build can't read.
	unreadable bool
}

// newest reads the pointer of a series.
func (a *Artifacts) newest(ctx context.Context, s *series, log int64) (newest, error) {
	g, found, err := s.Transport.Pointer(ctx)
	if a.isMissing(err) {
		return newest{}, nil
	}
	n := newestOf(g, found && g.Err == nil, log)
	n.unreadable = found && g.Err != nil
	return n, err
}

// isMissing reports whether err means that the store in NATS awaits its first export.
func (a *Artifacts) isMissing(err error) bool { return a.inNATS && errors.Is(err, objects.ErrNoBucket) }

func newestOf(g transport.Generation, isReadable bool, log int64) newest {
	if !isReadable {
		return newest{}
	}
	m := &g.Manifest
	n := newest{name: g.Name, at: protocol.Position{Log: m.Log.CreatedUnixNano, Revision: m.Rank()}, created: m.Created}
	n.resume = kv.OpenRequest{Scope: m.Scope, After: m.Cursor, Known: m.Log}
	if n.at.Log == log {
		n.doubt = layout.Doubt(m.Owed)
	}
	return n
}

// restores reports whether a watch can resume after the artifact.
func (n newest) restores(log kv.LogInfo) bool {
	bounds := eviction.BoundsAfter(n.resume.After, n.resume.Known, log)
	return protocol.RestoreAllowed(n.at, protocol.Position{}, bounds)
}

// offers returns those of the running nodes that follow all of a scope.
func (a *Artifacts) offers(ctx context.Context, scope kv.Scope, log kv.LogInfo) ([]*kept.Offer, error) {
	return peers.Peers{Conn: a.JS.Conn(), Bucket: a.Bucket, Log: transport.End(log).Log}.Offers(ctx, scope, false)
}
