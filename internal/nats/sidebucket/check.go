package sidebucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// Finding is a setting of a side bucket that should change.
type Finding struct {
	// Setting is its name in a stream's configuration: "num_replicas", "placement", "max_bytes", "storage" or "subject_transform".
	Setting string
	// Text says what is wrong.
	Text string
	// Done says what mending it has changed. It is "" for "max_bytes", whose new value is known only afterwards.
	Done string
	// MoveBytes is the room that the bucket needs in the other storage. It is 0 unless Setting is "storage".
	MoveBytes int64
	// Minor is true if nothing fails because of it. A node that can't mend such a finding does not report it.
	Minor bool

	want any
}

// settings are values by their names in a stream's configuration. A finding wants them if one value does not mend it.
type settings map[string]any

const storageSetting = "storage"

// findings compares a side bucket with its data bucket. They are in the order in which to mend them.
func findings(k Kind, side *jetstream.StreamInfo, dataInfo *jetstream.StreamInfo) (all []Finding) {
	c, data := &side.Config, &dataInfo.Config
	differs := func(setting string, want any, has, dataHas string, minor bool) {
		if has != dataHas {
			text := fmt.Sprintf("stream %s has %s, but %s has %s", c.Name, has, data.Name, dataHas)
			done := fmt.Sprintf("changed stream %s from %s to %s", c.Name, has, dataHas)
			f := Finding{Setting: setting, Text: text, Done: done, Minor: minor, want: want}
			if setting == storageSetting {
				f.MoveBytes = moveBytes(k, side)
			}
			all = append(all, f)
		}
	}
	differs("num_replicas", data.Replicas, replicasText(c.Replicas), replicasText(data.Replicas), false)
	if want := placementFor(c.Placement, dataInfo); placementText(want) != placementText(c.Placement) {
		differs("placement", want, placementText(c.Placement), placementText(data.Placement), false)
	}
	if k != Files {
		all = append(all, sizeFindings(k, side)...)
	}
	// Earlier releases put the side buckets of a memory bucket in files, where they are as available as it is.
	// Artifacts stay there, since they are the only copy of its rows in NATS after a restart.
	inFiles := c.Storage == jetstream.FileStorage
	if !inFiles || !k.holdsArtifacts() {
		differs(storageSetting, data.Storage, storageText(c.Storage), storageText(data.Storage), inFiles)
	}
	return all
}

// placementFor returns the placement that a side bucket should have, given its present one. That is the data bucket's.
// A side bucket that names the cluster in which the data bucket is, as createBeside has it do, also keeps that name.
func placementFor(present *jetstream.Placement, data *jetstream.StreamInfo) *jetstream.Placement {
	want := *cmp.Or(data.Config.Placement, &jetstream.Placement{})
	namesDataCluster := present != nil && jsapi.Clustered(data) && present.Cluster == data.Cluster.Name
	if want.Cluster != "" || !namesDataCluster {
		return data.Config.Placement
	}

	want.Cluster = present.Cluster
	return &want
}

// sizeFindings checks the size limit of a key-value bucket.
func sizeFindings(k Kind, side *jetstream.StreamInfo) []Finding {
	name, limit, used := side.Config.Name, side.Config.MaxBytes, int64(side.State.Bytes)
	switch {
	case limit <= 0 && k == Heartbeats && side.Config.MaxAge > 0:
		// Its age is its bound.
		return nil
	case limit <= 0:
		// The server drops the oldest messages to fit a new limit, so leave room for those that arrive meanwhile.
		return []Finding{{Setting: "max_bytes", Text: "stream " + name + " has no size limit", Minor: true, want: k.MaxBytes() + 2*used}}
	case used > limit/4*3 && limit < GrowthLimit:
		text := fmt.Sprintf("stream %s uses over three quarters of its %d bytes", name, limit)
		return []Finding{{Setting: "max_bytes", Text: text, want: min(2*limit, GrowthLimit)}}
	}
	return nil
}

func replicasText(n int) string {
	if n <= 1 {
		return "1 replica"
	}
	return fmt.Sprint(n, " replicas")
}

func storageText(t jetstream.StorageType) string { return strings.ToLower(t.String()) + " storage" }

func placementText(p *jetstream.Placement) string {
	if p == nil || p.Cluster == "" && len(p.Tags) == 0 {
		return "no placement"
	}
	return fmt.Sprintf("the placement (cluster %q, tags %q)", p.Cluster, slices.Sorted(slices.Values(p.Tags)))
}

// Check returns what is wrong with a side bucket. It returns the errors of Find, and ErrNoData. A bucket that is not proven
// to be a side bucket has no findings.
func (s *Set) Check(ctx context.Context, k Kind) ([]Finding, error) {
	found, err := s.Find(ctx, k)
	if err != nil || !found.Proven {
		return nil, err
	}
	data, err := s.dataInfo(ctx)
	if err != nil {
		return nil, err
	}
	var first []Finding
	if k == Files {
		if first, err = s.filesFindings(ctx, found.Info, data); err != nil {
			return nil, err
		}
	}
	return append(first, findings(k, found.Info, data)...), nil
}

// Maintain mends the findings that an update of the stream can mend, which any number of nodes may do at once. It returns
// ErrSettings if one is left that is not minor.
func (s *Set) Maintain(ctx context.Context, k Kind) error {
	all, err := s.Check(ctx, k)
	if err != nil {
		return err
	}
	return s.serious(s.mend(ctx, k, all))
}

// Fix mends all findings, and waits until the replicas have the bucket's contents. Only one process may call it at a time,
// since it re-creates a bucket that has the wrong storage.
func (s *Set) Fix(ctx context.Context, k Kind) error {
	all, err := s.Check(ctx, k)
	if err != nil || len(all) == 0 {
		return err
	}
	if slices.ContainsFunc(all, needsMove) {
		return s.recreate(ctx, k)
	}
	return s.mendAndWait(ctx, k, all)
}

// Update is like Fix, but leaves the storage as it is.
func (s *Set) Update(ctx context.Context, k Kind) error {
	all, err := s.Check(ctx, k)
	if err != nil || len(all) == 0 {
		return err
	}
	return s.mendAndWait(ctx, k, slices.DeleteFunc(all, needsMove))
}

func needsMove(f Finding) bool { return f.Setting == storageSetting }

func (s *Set) mendAndWait(ctx context.Context, k Kind, all []Finding) error {
	if left := s.mend(ctx, k, all); len(left) > 0 {
		return s.notMended(left[0].Finding, left[0].cause)
	}
	if !s.await(ctx, s.stream(k), settleTimeout, replicated) {
		return s.notMended(Finding{Text: "the new replicas of stream " + s.stream(k) + " have not caught up yet"}, nil)
	}
	return nil
}

// unmended is a finding and the error of its update, if one was tried.
type unmended struct {
	Finding
	cause error
}

// mend sends one update for each finding, since a server refuses to move and scale a stream at once. A placement may have
// too few servers for the old or for the new number of replicas, so it tries a refused update again after the others.
func (s *Set) mend(ctx context.Context, k Kind, all []Finding) (left []unmended) {
	var again []Finding
	for _, f := range all {
		var err error
		if f.Setting != storageSetting {
			if err = s.apply(ctx, k, f); err == nil {
				continue
			}
		}
		left, again = append(left, unmended{f, err}), append(again, f)
	}
	if len(again) > 0 && len(again) < len(all) {
		return s.mend(ctx, k, again)
	}
	return left
}

// apply mends one finding, and gives the cluster time to carry that out.
func (s *Set) apply(ctx context.Context, k Kind, f Finding) error {
	if _, err := s.prove(ctx, k); err != nil {
		return err
	}
	changes, several := f.want.(settings)
	if !several {
		changes = settings{f.Setting: f.want}
	}
	err := s.update(ctx, s.stream(k), changes)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) { // the answer is lost if the stream's leader changes
		return err
	}
	s.await(ctx, s.stream(k), settleTimeout, replicated)
	if err == nil {
		return nil
	}
	now, checkErr := s.Check(ctx, k)
	if checkErr != nil || slices.ContainsFunc(now, func(g Finding) bool { return g.Setting == f.Setting }) {
		return err
	}
	return nil
}

// serious returns the first finding that is not minor, as an error.
func (s *Set) serious(left []unmended) error {
	for _, u := range left {
		if !u.Minor {
			return s.notMended(u.Finding, u.cause)
		}
	}
	return nil
}

// MakeRoom raises the size limit of a side bucket, unless a value of that size fits. The server needs room for it
// beside the value that it replaces.
func (s *Set) MakeRoom(ctx context.Context, k Kind, found Found, size int) error {
	limit, need := found.Info.Config.MaxBytes, int64(found.Info.State.Bytes)+int64(size)
	if limit <= 0 || need <= limit/4*3 {
		return nil
	}
	return s.apply(ctx, k, Finding{Setting: "max_bytes", want: 2 * max(need, limit)})
}
