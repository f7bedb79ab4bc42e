package exports

import (
	"context"
	"errors"
	"time"

	"github.com/typedfold/fold/internal/nats/sidebucket"
	"github.com/typedfold/fold/internal/store/capability"
	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/runtime/artifact"
	"github.com/typedfold/fold/runtime/artifact/objects"
	"github.com/typedfold/fold/runtime/artifact/rounds"
	"github.com/typedfold/fold/runtime/artifact/transport"
)

// errOutdated ends a round whose reason no longer holds once it has the lease.
var errOutdated = errors.New("the round is no longer needed")

const (
	// A round's lease lasts minLease, or as long as the store takes at leaseRate bytes a second.
	minLease, leaseRate = 10 * time.Second, 10 << 20
	// The lease doubles after each round that was too slow for it, up to maxTimeouts times.
	maxTimeouts = 6
)

func (e *exporter) newRound(
	ttl time.Duration, export func(ctx context.Context, dir string) (artifact.Manifest, error),
) (*rounds.Round, error) {
	l, err := e.lease(e.leases, leaseKey(e.own))
	return &rounds.Round{
		Lease: l, TTL: ttl, Export: export, Transport: e.own.Transport, Scratch: e.scratch(), Live: e.Log.Info,
		Logger: e.Logger,
	}, err
}

// round replaces the artifact n, unless another node holds the lease.
func (e *exporter) round(ctx context.Context, own role, n newest) (again time.Duration, err error) {
	if err := e.ensureBuckets(ctx); err != nil {
		return minLease, err
	}
	ttl := max(minLease, time.Duration(e.exportBytes()/leaseRate)*time.Second) << min(e.timeouts, maxTimeouts)
	r, err := e.newRound(ttl, func(ctx context.Context, dir string) (artifact.Manifest, error) {
		return e.export(ctx, dir, own, n)
	})
	if err != nil {
		return 0, err
	}

	res, err := r.Run(ctx)
	switch {
	case res.Ending == rounds.Published:
		e.Logger.Info("fold: artifact published", "bucket", e.Bucket, "name", transport.Name(res.Manifest), "bytes", res.Manifest.PackedSize())
		if res.Took < ttl/2 {
			e.timeouts = max(e.timeouts-1, 0)
		}
		e.isRestorer = false
		e.fold.ReportArtifact(res.Manifest.Created, res.Manifest.Rank(), false)
		if e.inNATS {
			err = e.trim(ctx, spare)
		}
		return 0, err
	case errors.Is(err, errOutdated):
		err = nil
	case res.Took > ttl:
		e.timeouts++
	}
	return ttl, err
}

// exportBytes returns about the size of the node's artifact, which lacks the row file.
func (e *exporter) exportBytes() uint64 {
	usage := capability.Of(e.local).Usage
	if usage == nil {
		return e.fold.Status().Store.DiskBytes
	}
	return usage([]byte{0}, []byte{0xff})
}

// export writes the node's artifact to dir, provided that it is the one that the round was decided for.
func (e *exporter) export(ctx context.Context, dir string, own role, n newest) (m artifact.Manifest, err error) {
	if now, err := e.newest(ctx, e.own, own.log); err != nil {
		return m, err
	} else if now.name != n.name {
		return m, errOutdated
	}
	if !e.tested && !e.inNATS {
		if err := objects.SelfTest(ctx, e.store, e.own.key+"."); err != nil {
			return m, err
		}
		e.tested = true
	}
	e.checkTurns(ctx)
	m, err = e.fold.Export(ctx, dir)
	switch {
	case err != nil:
		return m, err
	case e.role() != own, role{log: m.Log.CreatedUnixNano, doubt: layout.Doubt(m.Owed)} != own:
		return m, errOutdated
	case e.inNATS:
		return m, e.makeRoom(ctx, m)
	}
	return m, nil
}

// ensureBuckets creates the side buckets of a round, if they are missing.
func (e *exporter) ensureBuckets(ctx context.Context) error {
	_, err := e.side.Ensure(ctx, sidebucket.Manifests)
	if err == nil && e.inNATS {
		_, err = e.side.Ensure(ctx, sidebucket.Files)
	}
	return err
}
