package kvstream

import (
	"fmt"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
)

// Obstacle is a reason why a bucket's delete markers must stay. It is worded to follow the bucket's name.
type Obstacle string

// The results of [ObstacleToCompaction].
const (
	NoObstacle   Obstacle = ""
	DeniesPurges Obstacle = "allows no purges"
	// OneReplica is an obstacle because the file store recovers from a crash by reading its blocks, which still have
	// the overwritten values. Only a key's later message makes it drop them again.
	OneReplica Obstacle = "has one replica with file storage, " +
		"where a crash of the server brings a deleted row back once its delete marker is gone"
	// HasSources is an obstacle because a server resumes each source after the last message that it has of it.
	HasSources    Obstacle = "sources other streams, and could copy their messages again"
	PartialMirror Obstacle = "mirrors only some keys, so its nodes may not get the record of the removal"
	RemovesOnRead Obstacle = "has a retention that removes values once they are read"
)

// ObstacleToCompaction returns why fold bucket compact refuses a stream. For a mirror, it applies to the origin too.
func ObstacleToCompaction(info *jetstream.StreamInfo) Obstacle {
	c := &info.Config
	// Older servers accept any number of replicas outside a cluster, and keep one copy.
	replicated := c.Replicas > 1 && jsapi.Clustered(info)

	switch {
	case c.Sealed, c.DenyPurge:
		return DeniesPurges
	case c.Retention != jetstream.LimitsPolicy:
		return RemovesOnRead
	case len(c.Sources) > 0:
		return HasSources
	case c.Mirror != nil && (c.Mirror.FilterSubject != "" || len(c.Mirror.SubjectTransforms) > 0):
		return PartialMirror
	case c.Storage == jetstream.FileStorage && !replicated:
		return OneReplica
	}
	return NoObstacle
}

// MarkersHint returns a clause for the hint of a full bucket. It names fold bucket compact only if that would run.
func (st *Stream) MarkersHint() string {
	const hint = "; deleted keys take room too, and that check shows how much"

	s := st.Settings.Load()
	if s == nil || s.Config.Mirror != nil || ObstacleToCompaction(s.StreamInfo) != NoObstacle {
		return hint
	}

	command := strings.Join(append([]string{"fold bucket compact", st.Bucket}, jsapi.Flags(st.API.Prefix)...), " ")
	return fmt.Sprintf("%s; `%s` removes their old delete markers", hint, command)
}
