package record

import (
	"slices"
	"time"
)

// The buckets. A leader locks out all other writers, and that includes sessions, so each has its own.
const (
	Edge    = "edge"
	Tunnels = "registry"
	Control = "control"
)

// Buckets lists the buckets.
var Buckets = []string{Edge, Tunnels, Control}

// Fleets lists the buckets whose fleets the nodes join. The account has no stream left for a third roster.
var Fleets = []string{Edge, Tunnels}

// The keys of the bucket edge that the checks follow. None of them is deleted, but for BadKey.
var (
	// BusyKeys are overwritten all the time, by nodes and by a plain client.
	BusyKeys = []string{"item.busy.0", "item.busy.1", "item.busy.2", "item.busy.3"}
	// BatchKeys are only written together, in one batch and with one stamp.
	BatchKeys = []string{"item.batch.0", "item.batch.1", "item.batch.2"}
	// DeployKeys are written before each fold wait.
	DeployKeys = []string{"item.deploy.0", "item.deploy.1"}
	// ViewKeys are in every View of the bucket.
	ViewKeys = slices.Concat(BusyKeys, BatchKeys, DeployKeys, []string{CounterKey, BadKey, OutsideKey})
)

const (
	// CounterKey is only written by Update, once it exists.
	CounterKey = "item.counter.0"
	// BadKey only gets values that do not decode.
	BadKey = "item.bad.0"
	// FragileKey gets the values that break a hook.
	FragileKey = "item.bad.fragile"
	// OutsideKey is outside of NarrowScope.
	OutsideKey = "item.outside.0"
	// GonePrefix begins the keys of the old delete markers.
	GonePrefix = "item.gone."
)

// The stamps on which a hook fails.
const (
	BreaksApply = "breaks-apply"
	BreaksLoad  = "breaks-load"
)

// The rows of [Pairs].
const (
	// PairCount is the number of pairs. The keys left.0 and right.0 are one, and are only written together.
	PairCount = 3
	// StillKey is written once. So after a restart, a map can get it only from the store.
	StillKey = "left.still"
	// PickyKey at times gets the stamp Unwanted, which the function of Follow rejects.
	PickyKey = "right.picky"
	Unwanted = "unwanted"
)

// NarrowScope is the scope of the nodes that have one. It leaves out OutsideKey and the imports.
var NarrowScope = Scope{
	"item.busy.", "item.batch.", "item.deploy.", "item.counter.", "item.bad.", "item.base.", "item.brief.",
	GonePrefix, "left.", "right.",
}

// NoTerm is in the key of an order in place of the term, if the writer has none.
const NoTerm = "none"

// BusyTerm is in place of the term in the key of the order that every leader keeps rewriting.
const BusyTerm = "busy"

// NameKey is the row that every owner tries to create. Name is its variable process.
const (
	Name    = "name"
	NameKey = "tunnel." + Name + ".0"
)

// ForgetAfter is longer than the interval of a node's heartbeats and the longest pause together.
const ForgetAfter = 25 * time.Second

// SessionTTL is the TTL of every session.
const SessionTTL = 6 * time.Second

// RowsPerOwner is how many rows each session owns in the bucket tunnels.
const RowsPerOwner = 2
