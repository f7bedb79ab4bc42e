package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/kv/trim"
	"github.com/typedfold/fold/internal/nats/kvstream"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/natskv"
)

const (
	// DefaultMarkerAge is how old a delete marker must be for a compaction, unless the operator gives another age.
	DefaultMarkerAge = 7 * 24 * time.Hour
	// LeastMarkerAge is the lowest such age. Nodes rely on every marker staying that long.
	LeastMarkerAge = trim.ShortLife

	// PurgesFlag is the flag that sets CompactOptions.IncludePurges.
	PurgesFlag = "--include-purges"

	markersGuide = `"Delete markers" in docs/guides/deleted-keys.md`
)

// CompactOptions configures a compaction.
type CompactOptions struct {
	// OlderThan is the least age of a marker to remove, by the server's clock. It is at least LeastMarkerAge.
	OlderThan time.Duration
	// IncludePurges also removes the markers of purges. They stay by default, since a purge revokes a key or erases a
	// secret, and must reach a node or a mirror however long that was away.
	IncludePurges bool
	// Progress, if set, is called from time to time with the counts so far.
	Progress func(CompactReport)
}

// CompactReport describes a compaction.
type CompactReport struct {
	Bucket string `json:"bucket"`
	// Markers counts the delete markers that are old enough, and NewerMarkers the others.
	Markers      uint64 `json:"markers"`
	NewerMarkers uint64 `json:"newer_markers"`
	// KeptPurgeMarkers counts the markers of purges that stay at any age. The counts above leave them out.
	KeptPurgeMarkers uint64 `json:"kept_purge_markers"`
	// Removed counts the old markers that are gone. That includes one whose key was written again just then.
	Removed uint64 `json:"removed"`
	// BytesBefore and BytesAfter are the bucket's size. They are equal until markers have been removed.
	BytesBefore uint64 `json:"bytes_before"`
	BytesAfter  uint64 `json:"bytes_after"`
	// Warnings say what is lost with the markers.
	Warnings []string `json:"warnings"`
}

// Compaction is the removal of a bucket's old delete markers. It holds no list of them.
type Compaction struct {
	Report CompactReport

	bucket  *Bucket
	bound   *natskv.Bucket
	log     trim.Log
	planned *jetstream.StreamInfo
	options CompactOptions
	// cutoff is the server's time up to which a marker is old, in Unix nanoseconds.
	cutoff int64
	// upTo is the revision of the last old marker.
	upTo uint64
	// recorded is true once the bucket's trim.Record covers upTo.
	recorded bool
}

// Compact removes the bucket's old delete markers. It is PlanCompaction followed by Do.
func (b *Bucket) Compact(ctx context.Context, o CompactOptions) (CompactReport, error) {
	c, err := b.PlanCompaction(ctx, o)
	if err != nil {
		return CompactReport{}, err
	}

	err = c.Do(ctx)
	return c.Report, err
}

// PlanCompaction counts the bucket's delete markers, and changes nothing. It returns an error for a bucket whose
// markers must stay.
func (b *Bucket) PlanCompaction(ctx context.Context, o CompactOptions) (*Compaction, error) {
	if o.OlderThan < LeastMarkerAge {
		return nil, fmt.Errorf("a delete marker must stay for at least %v, not %v", LeastMarkerAge, o.OlderThan)
	}

	info, err := b.compactable(ctx)
	if err != nil {
		return nil, err
	}

	bound, err := natskv.Bind(ctx, b.js, b.name, natskv.BucketConfig{})
	if err != nil {
		return nil, b.advised(err)
	}
	bound.MustExist()

	c := &Compaction{
		Report: CompactReport{
			Bucket:      b.name,
			BytesBefore: info.State.Bytes,
			BytesAfter:  info.State.Bytes,
			Warnings:    compactionWarnings(b.name, &info.Config, o),
		},
		bucket:  b,
		bound:   bound,
		log:     bound.Trimmer(),
		planned: info,
		options: o,
		cutoff:  info.TimeStamp.Add(-o.OlderThan).UnixNano(),
	}
	if err := c.repeat(ctx, c.count); err != nil {
		return nil, b.advised(fmt.Errorf("count the delete markers of %v: %w", b, err))
	}
	return c, nil
}

// count lists the bucket as far as it reached when the plan began. Each call counts from zero.
func (c *Compaction) count(ctx context.Context) error {
	c.Report.Markers = 0
	c.Report.NewerMarkers = 0
	c.Report.KeptPurgeMarkers = 0
	c.upTo = 0

	for k, err := range c.bound.LastVersions(ctx, kv.AllKeys()) {
		switch {
		case err != nil:
			return err
		case k.Version.Seq() > c.planned.State.LastSeq:
			return nil
		case !isRemovableMarker(k):
			continue
		case c.keepsPurge(k):
			c.Report.KeptPurgeMarkers++
			continue
		case isOld(k, c.cutoff):
			c.Report.Markers++
			c.upTo = max(c.upTo, k.Version.Seq())
		default:
			c.Report.NewerMarkers++
		}

		if (c.Report.Markers+c.Report.NewerMarkers)%roundMarkers == 0 {
			c.reportProgress()
		}
	}
	return nil
}

func (c *Compaction) reportProgress() {
	if c.options.Progress != nil {
		c.options.Progress(c.Report)
	}
}

// keepsPurge reports whether k is the marker of a purge, and those stay.
func (c *Compaction) keepsPurge(k kv.KeyVersion) bool {
	return k.Op == kv.OpPurge && !c.options.IncludePurges
}

// isRemovableMarker reports whether k is the marker of a delete or a purge that a compaction may remove at some age.
// fold's own records are delete markers too. The marker of an expired value is left to its TTL, since it tells an audit
// that the row was evicted and not deleted. A burial without a TTL would never go, so it is removable too.
func isRemovableMarker(k kv.KeyVersion) bool {
	return (k.Op.Removes() || bucket.IsPermanentBurial(k.Op, k.TTL)) && kv.WritableKey(k.Key) == nil
}

// isOld reports whether k is known to have been written by a time.
func isOld(k kv.KeyVersion, cutoff int64) bool { return k.UnixNano > 0 && k.UnixNano <= cutoff }

// obstacleError means that a bucket's delete markers must stay.
type obstacleError struct {
	bucket   *Bucket
	info     *jetstream.StreamInfo
	obstacle kvstream.Obstacle
}

func (e *obstacleError) Error() string {
	return fmt.Sprintf("%v can't be compacted: it %s", e.bucket, e.obstacle)
}

// Hint returns advice for the operator.
func (e *obstacleError) Hint() string {
	b := e.bucket
	remedy := "raise its limit, or copy the rows to a new bucket, as in " + markersGuide
	if e.info.Config.Mirror != nil {
		remedy = "a new mirror of a compacted origin has no old delete markers; see " + markersGuide
	}

	if e.obstacle == kvstream.OneReplica && b.canReplicate(e.info) {
		return remedy + "; or, to compact it on three replicas, first run: " + b.fixCommand("--replicas 3")
	}
	return remedy
}

// compactable reads the bucket's information, and returns an *obstacleError if its markers must stay.
func (b *Bucket) compactable(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := b.info(ctx)
	if err != nil {
		return nil, b.advised(err)
	}
	if info == nil {
		return nil, refuse("check the name and the server", "%v: %w", b, kv.ErrBucketNotFound)
	}
	return info, b.checkObstacles(ctx, info)
}

// checkObstacles returns an *obstacleError if the markers of the bucket, or of a bucket that it mirrors, must stay.
func (b *Bucket) checkObstacles(ctx context.Context, info *jetstream.StreamInfo) (err error) {
	for range longestChain + 1 {
		if obstacle := kvstream.ObstacleToCompaction(info); obstacle != kvstream.NoObstacle {
			return &obstacleError{b, info, obstacle}
		}
		if info.Config.Mirror == nil {
			return nil
		}

		if b, info, err = b.origin(ctx, info.Config.Mirror); err != nil {
			return err
		}
	}
	return errLongChain
}

var errRecreated = errors.New("the bucket was re-created or restored")

// recheck reads the bucket's size, and returns an error if the plan no longer applies to the bucket.
func (c *Compaction) recheck(ctx context.Context) error {
	info, err := c.bucket.compactable(ctx)
	if err != nil {
		return err
	}
	if !info.Created.Equal(c.planned.Created) || info.State.LastSeq < c.upTo {
		return errRecreated
	}

	c.Report.BytesAfter = info.State.Bytes
	return nil
}

// compactionWarnings returns what a bucket with these settings loses in a compaction, and what it does not gain.
func compactionWarnings(name string, c *config, o CompactOptions) []string {
	behind := "for more than " + AgeFlag(o.OlderThan)
	warnings := []string{
		"a mirror that has been cut off " + behind + " keeps the deleted rows, " +
			"until `fold bucket check " + name + " --fix --yes` runs at its site",
		"a plain watch, such as WatchAll of nats.go, that has been disconnected " + behind +
			" keeps the deleted rows until it starts anew",
		"this frees no room in mirrors at other sites, which fill up unless you compact or re-create each of them",
		"restore-bucket --keep-later brings the deleted keys back from a backup that still has them, " +
			"so take a new backup afterwards",
	}

	if o.IncludePurges {
		warnings = append(warnings, "purge markers are removed too, so a node or a mirror that has been away "+behind+
			" can keep a revoked key or an erased secret, even if a wait passes")
	}
	const keepsDeleted = ", so a node that has been away %s keeps the deleted rows of a table %s, until it asks a peer"
	switch {
	case hasLimit(c):
		warnings = append(warnings, fmt.Sprintf("the bucket can evict rows"+keepsDeleted, behind, "that keeps those"))
	case c.AllowMsgTTL:
		warnings = append(warnings, fmt.Sprintf("the bucket allows TTLs"+keepsDeleted, behind, "with ON_AGE_OUT_KEEP"))
	}
	if c.MaxMsgsPerSubject != 1 {
		warnings = append(warnings, "the earlier values of the deleted keys are removed too")
	}
	if c.Mirror != nil {
		warnings = append(warnings, "the delete markers are also removed from the mirror's origin")
	}
	if c.Storage == jetstream.FileStorage {
		warnings = append(warnings,
			"do not scale the bucket down to one replica afterwards, since a crash could then bring deleted rows back")
	}
	return warnings
}

// AgeFlag formats an age as an operator would type it.
func AgeFlag(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return d.String()
}
