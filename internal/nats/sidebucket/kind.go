// Package sidebucket describes, creates and checks the side buckets: the streams that fold keeps beside a bucket of rows, which
// is called the data bucket here.
//
// A side bucket is bounded, and has the storage, replicas and placement of its data bucket. It is created only while
// the data bucket exists. A user's own bucket of the same name is never changed.
package sidebucket

import (
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/runtime/kv"
)

// Kind is one of the side buckets.
type Kind int

const (
	// Roster lists the nodes of the fleet.
	Roster Kind = iota
	// Heartbeats has the heartbeats of sessions, cleaners and leaders.
	Heartbeats
	// Permit has the permit of fold adopt-log --fleet.
	Permit
	// Turns has the leases by which nodes take turns to download an artifact.
	Turns
	// Manifests is the key-value bucket of the artifacts: their pointers, manifests and leases.
	Manifests
	// Files is the object store of the artifacts.
	Files
)

// Kinds returns all kinds.
func Kinds() []Kind { return []Kind{Roster, Heartbeats, Permit, Turns, Manifests, Files} }

const (
	// MaxEntryBytes is the size limit of one value of the roster.
	MaxEntryBytes = 8 << 10
	// GrowthLimit is the size up to which a key-value bucket is doubled when it is nearly full.
	GrowthLimit = 64 << 20
	// heartbeatAge removes the keys of old sessions. After a longer outage, owners must open new ones.
	heartbeatAge = 7 * 24 * time.Hour
)

// spec describes a kind.
type spec struct {
	suffix, feature, purpose string
	// description precedes the data bucket's name in the stream's description. It marks the stream as a side bucket, so it
	// must never change.
	description string
	maxBytes    int64
}

var specs = [...]spec{
	Roster: {
		suffix: "-fleet", feature: "fleet", purpose: "the roster of the fleet",
		description: "The nodes that follow bucket ", maxBytes: 1 << 20,
	},
	Heartbeats: {
		suffix: kv.HeartbeatSuffix, feature: "sessions", purpose: "the heartbeats of sessions and leaders",
		description: "Heartbeats of the sessions and the leader of bucket ", maxBytes: 1 << 20,
	},
	Permit: {
		suffix: "-permit", feature: "permit", purpose: "the permit to follow a re-created or restored bucket",
		description: "The permit for the nodes of bucket ", maxBytes: 64 << 10,
	},
	Turns: {
		suffix: "-turns", feature: "artifacts", purpose: "the download slots for artifacts",
		description: "The turns to download the artifacts of bucket ", maxBytes: 64 << 10,
	},
	Manifests: {
		suffix: "-artifacts", feature: "artifacts", purpose: "the manifests of artifacts",
		description: "The manifests of the artifacts of bucket ", maxBytes: 1 << 20,
	},
	Files: {
		suffix: "-artifacts", feature: "artifacts", purpose: "the files of artifacts",
		description: "The files of the artifacts of bucket ",
	},
}

// Bucket returns the name of the side bucket of a data bucket.
func (k Kind) Bucket(data string) string { return data + specs[k].suffix }

// Stream returns the name of its stream.
func (k Kind) Stream(data string) string { return k.streamOf(k.Bucket(data)) }

func (k Kind) streamOf(bucket string) string {
	if k == Files {
		return "OBJ_" + bucket
	}
	return "KV_" + bucket
}

func (k Kind) holdsArtifacts() bool { return k == Manifests || k == Files }

// Purpose says what the side bucket holds.
func (k Kind) Purpose() string { return specs[k].purpose }

// Feature returns the value of fold bucket create --with that includes the side bucket.
func (k Kind) Feature() string { return specs[k].feature }

// MaxBytes returns the least size limit of a new side bucket. It returns 0 for Files, whose limit depends on the
// account.
func (k Kind) MaxBytes() int64 { return specs[k].maxBytes }

// description returns the description that marks a stream as the set's side bucket.
func (s *Set) description(k Kind) string { return specs[k].description + s.data }

// config returns the settings of a new side bucket. The duplicate window is left to the server, which may limit it.
func (s *Set) config(k Kind, data *jetstream.StreamConfig) jetstream.StreamConfig {
	c := jetstream.StreamConfig{
		Name: s.stream(k), Description: s.description(k),
		Storage: data.Storage, Replicas: data.Replicas, Placement: data.Placement,
		MaxBytes: k.MaxBytes(), MaxMsgs: -1, MaxMsgSize: -1, MaxConsumers: -1,
		Discard: jetstream.DiscardNew, AllowRollup: true, AllowDirect: true,
	}
	switch k {
	case Files:
		c.Subjects = []string{"$O." + s.bucket(k) + ".C.>", "$O." + s.bucket(k) + ".M.>"}
		return c
	case Roster:
		c.MaxMsgSize = MaxEntryBytes
	case Heartbeats:
		c.MaxAge, c.MaxBytes = heartbeatAge, heartbeatBytes(data)
		c.AllowMsgTTL = true // for the keys of ended sessions; nats-server 2.10 ignores it
	}
	c.Subjects = []string{"$KV." + s.bucket(k) + ".>"}
	c.MaxMsgsPerSubject, c.DenyDelete = 1, true
	return c
}

// heartbeatBytes returns the size limit of a new heartbeat bucket. The roles that write it may not raise that, so it
// has none unless the data bucket has.
func heartbeatBytes(data *jetstream.StreamConfig) int64 {
	if data.MaxBytes <= 0 {
		return -1
	}
	return min(max(data.MaxBytes/64, Heartbeats.MaxBytes()), GrowthLimit)
}
