package fold

import (
	"errors"

	"github.com/typedfold/fold/internal/fold/task"
	"github.com/typedfold/fold/internal/nats/side"
	"github.com/typedfold/fold/internal/natsperm"
	"github.com/typedfold/fold/internal/node/heal"
	runtime "github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/store/logstore"
	"github.com/typedfold/fold/runtime/store/pebblestore"
)

// Artifacts lets the nodes of a bucket pass on the rows that it has evicted. They take turns to publish an artifact, and a node
// that is new or was away for too long asks for one and restores it. Give the option to every node.
//
// Without an argument the artifacts are in NATS, in the object store BUCKET-artifacts. Otherwise they are in the one store
// given, such as that of s3.OpenURL or dir.Open, which the caller closes after the DB. The option has no effect with
// Config.Buckets.
func Artifacts(in ...objects.Store) Option {
	return func(c *Config) {
		c.artifacts, c.artifactStore = true, nil
		if len(in) == 1 && in[0] != nil {
			c.artifactStore = in[0]
		} else if len(in) > 0 {
			c.errs = append(c.errs, errors.New("option Artifacts takes one store, or none for NATS"))
		}
	}
}

// healer sets the source of repairs if the options ask for artifacts. It returns a function that makes the started fold obey
// the fleet's permit, and export, until it is closed.
func (db *DB[T]) healer(dir string, c *Config, onNATS bool) (start func(*runtime.Fold, runtime.Store), err error) {
	if !onNATS {
		return func(*runtime.Fold, runtime.Store) {}, nil
	}
	node := heal.Config{Bucket: c.BucketName, Log: db.bucket, Dir: dir, Logger: c.Logger}
	if node.JS, err = jetStream(db.nc, c.Domain); err != nil {
		return nil, err
	}
	var artifacts *heal.Artifacts
	if c.artifacts {
		if c.Repair.Source != nil {
			return nil, errors.New("option Artifacts sets Repair.Source; use one of the two")
		}
		if artifacts, err = heal.NewArtifacts(node, c.artifactStore, c.Scope, pebblestore.Kind(), logstore.Kind()); err != nil {
			return nil, err
		}
		c.Repair.Source = artifacts.Source
	}
	return func(f *runtime.Fold, store runtime.Store) {
		heal.ObeyPermits(node, f, store)
		if artifacts != nil {
			artifacts.Export(f, store)
		}
		if kinds := keptSideBuckets(c); len(kinds) > 0 {
			side.Of(node.JS, node.Bucket, natsperm.Request).Keep(task.Of(f), kinds...)
		}
	}, nil
}

// keptSideBuckets returns the side buckets for repairs whose settings the node keeps in line. A node that only follows its
// bucket keeps none, so that it adds no load.
func keptSideBuckets(c *Config) []side.Kind {
	switch {
	case c.artifacts && c.artifactStore == nil:
		return []side.Kind{side.Permit, side.Turns, side.Manifests, side.Files}
	case c.artifacts:
		return []side.Kind{side.Permit, side.Turns, side.Manifests}
	case c.joins:
		return []side.Kind{side.Permit}
	}
	return nil
}
