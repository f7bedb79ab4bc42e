package natskv

import (
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/kv/bucket"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/internal/nats/pullbudget"
	"github.com/typedfold/fold/runtime/kv"
)

// EmptyPut selects how to interpret an empty message without KV headers.
type EmptyPut uint8

const (
	// EmptyPutIsValue reads it as an empty value, which is the encoding of a protobuf message of default values.
	EmptyPutIsValue EmptyPut = iota
	// EmptyPutIsTombstone reads it as a delete. Use it for buckets written by the Rust library slipstream.
	EmptyPutIsTombstone
)

// Switch controls a feature that not every server version supports.
type Switch uint8

const (
	// Unset selects the setting's default.
	Unset Switch = iota
	// WhereSupported enables the feature if the server supports it.
	WhereSupported
	// Off disables the feature.
	Off
	// Required enables the feature, and fails bucket creation if the server lacks it.
	Required
)

// BucketConfig configures a bucket and this process's access to it. The zero value is valid.
//
// The fields from Description to Metadata apply only when the bucket is created. For an existing bucket,
// [Bucket.Differences] reports the settings that differ.
type BucketConfig struct {
	Description string
	// Storage is file (the zero value) or memory.
	Storage jetstream.StorageType
	// History is the number of messages kept per key, from 1 (the default) to 64.
	History int
	// MaxAge is the maximum age of a message, or 0 for no limit.
	MaxAge time.Duration
	// MaxBytes is the maximum size of the bucket, or 0 for no limit. Some hosted accounts require it.
	MaxBytes int64
	// MaxValueSize is the maximum size of a value in bytes. If it is 0, only the server's limit applies.
	MaxValueSize int32
	// DiscardOld makes a full bucket evict its oldest messages. By default it rejects new ones.
	DiscardOld bool
	// Replicas is the number of replicas, from 1 to 5. The default is 3 on a cluster of 2.12.1 or later whose account
	// has no storage limit, and otherwise 1. On a cluster, that logs a warning to the logger of fold.Open, or else to
	// slog.Default().
	//
	// If the cluster has too few servers for the default, creating the bucket waits up to 15 s for more. It then fails
	// if a server is known to be down, and otherwise takes one replica.
	Replicas  int
	Placement *jetstream.Placement
	// Compression enables S2 compression on the server.
	Compression bool
	// MarkerTTL, when not 0, makes the server write a marker for a value that ages out, and keep it that long.
	// MaxAge removes markers too; if it is shorter, Bucket.Differences reports that.
	MarkerTTL time.Duration
	// MessageTTL allows a TTL per put. The default is Off, or WhereSupported if MarkerTTL is set.
	MessageTTL Switch
	// AtomicPublish allows atomic publish, which batches and fences need. The default is WhereSupported.
	AtomicPublish Switch
	// Sealed permanently denies purges, rollups and per-message TTLs, all of which can remove delete markers. It is not
	// JetStream's "sealed" flag: the bucket stays writable.
	Sealed   bool
	Metadata map[string]string

	// TurnOnAtomicPublish enables atomic publish on an existing bucket too. No other setting is ever updated. Opening
	// fails if the server lacks the feature or the user may not update the stream. A concurrent edit of the stream's
	// configuration may be overwritten. Opening also fails on a single nats-server before 2.14.6, where the update
	// could stop every node at the server's next restart. In a cluster, set it only once every server runs 2.12.1 or
	// later.
	TurnOnAtomicPublish bool

	// Author labels this process's writes, in the header Fold-Author. It is printable text of up to 128 bytes. A value
	// that is within 1 KiB of a size limit may be written without it.
	Author string

	// MaxBatch is the server's limit on operations per batch, which clients can't read. The default is kv.MaxBatch, as
	// on the server.
	MaxBatch int
	// MaxControlLine is the server's max_control_line, which clients can't read; default 4096, as on the server. A key
	// that does not fit is refused, since the server would close the connection.
	MaxControlLine int
	// EmptyPut selects how this process interprets empty puts.
	EmptyPut EmptyPut
	// Timeout bounds each operation; default 30 s. Opening a watch may take 5 s more for each million keys,
	// and several times that on a compacted bucket.
	Timeout time.Duration
	// Watch tunes watches and listings.
	Watch WatchConfig
}

// WatchConfig tunes watches and listings. Zero fields select defaults that were chosen by benchmark.
type WatchConfig struct {
	// Batch is the number of messages per pull request. One request is open at a time, so it bounds a watch's buffer.
	// The default is 10,000; docs/adr/fleet.md says why.
	Batch int
	// MaxBytes bounds one pull request in bytes; default 8 MiB. fold.Open lowers that for a small memory budget.
	MaxBytes int
	// Heartbeat is the idle heartbeat interval; default 5 s. A watch is lost after 2.5 intervals of silence.
	Heartbeat time.Duration
	// ProbeEvery is the interval at which an idle watch reads the log's last revision. The default is 5 s, or 50 ms for
	// each of the bucket's consumers if that is more. For a replicated bucket it is halved, and the default grows by 10 ms.
	ProbeEvery time.Duration
	// InactiveThreshold is how long the server keeps an abandoned consumer; default 30 s.
	InactiveThreshold time.Duration
}

func (c BucketConfig) withDefaults() BucketConfig {
	c.History = max(c.History, 1)
	c.Replicas = max(c.Replicas, 1)
	if c.Timeout == 0 {
		c.Timeout = 30 * time.Second
	}
	if c.AtomicPublish == Unset {
		c.AtomicPublish = WhereSupported
	}
	if c.MessageTTL == Unset {
		c.MessageTTL = Off
		if c.MarkerTTL != 0 {
			c.MessageTTL = WhereSupported
		}
	}
	if c.MaxBatch == 0 {
		c.MaxBatch = kv.MaxBatch
	}
	if c.MaxControlLine == 0 {
		c.MaxControlLine = 4096
	}
	w := &c.Watch
	if w.Batch == 0 {
		w.Batch = 10_000
	}
	if w.MaxBytes == 0 {
		w.MaxBytes = pullbudget.RequestBytes
	}
	if w.Heartbeat == 0 {
		w.Heartbeat = 5 * time.Second
	}
	if w.InactiveThreshold == 0 {
		w.InactiveThreshold = 30 * time.Second
	}
	return c
}

// Validate returns an error if a setting is invalid. It does not contact the server.
func (c BucketConfig) Validate() error {
	if err := bucket.CheckAuthor(c.Author); err != nil {
		return fmt.Errorf("option Author: %w", err)
	}
	switch {
	case c.History < 0 || c.History > jetstream.KeyValueMaxHistory:
		return fmt.Errorf("option History is %d; want 1 to %d", c.History, jetstream.KeyValueMaxHistory)
	case c.Replicas < 0 || c.Replicas > 5:
		return fmt.Errorf("option Replicas is %d; want 1 to 5", c.Replicas)
	case c.MaxAge < 0 || c.MaxBytes < 0 || c.MaxValueSize < 0 || c.Timeout < 0:
		return fmt.Errorf("options MaxAge, MaxBytes, MaxValueSize and Timeout must not be negative")
	case c.MarkerTTL != 0 && c.MarkerTTL < time.Second:
		return fmt.Errorf("option MarkerTTL is %v; want at least 1s, or 0 for no expiry markers", c.MarkerTTL)
	case c.MarkerTTL != 0 && c.MessageTTL == Off:
		return fmt.Errorf("option MarkerTTL needs MessageTTL, which is off")
	case c.Sealed && c.MarkerTTL != 0:
		return fmt.Errorf("options Sealed and MarkerTTL are mutually exclusive: a TTL can remove a delete marker")
	case c.Sealed && c.MessageTTL != Off && c.MessageTTL != Unset:
		return fmt.Errorf("options Sealed and MessageTTL are mutually exclusive: a TTL can remove a delete marker")
	case c.TurnOnAtomicPublish && c.AtomicPublish == Off:
		return fmt.Errorf("option TurnOnAtomicPublish needs AtomicPublish, which is off")
	case c.MaxControlLine < 0:
		return fmt.Errorf("option MaxControlLine is %d; want the server's max_control_line, or 0 for its default", c.MaxControlLine)
	case c.MaxBatch < 0:
		return fmt.Errorf("option MaxBatch is %d; want at least 1, or 0 for %d", c.MaxBatch, kv.MaxBatch)
	case c.Watch.Batch < 0 || c.Watch.MaxBytes < 0:
		return fmt.Errorf("options Watch.Batch and Watch.MaxBytes must not be negative")
	case c.Watch.Heartbeat < 0 || c.Watch.Heartbeat > 30*time.Second:
		return fmt.Errorf("option Watch.Heartbeat is %v; want 0 to 30s", c.Watch.Heartbeat)
	}
	return nil
}

// streamConfig returns the bucket's stream configuration. The duplicate window is left to the server, which may limit
// it.
func (c BucketConfig) streamConfig(name string) jetstream.StreamConfig {
	s := jetstream.StreamConfig{
		Name:                   jsclient.StreamPrefix + name,
		Description:            c.Description,
		Subjects:               []string{jsclient.SubjectPrefix + name + ".>"},
		Retention:              jetstream.LimitsPolicy,
		MaxMsgsPerSubject:      int64(c.History),
		MaxAge:                 c.MaxAge,
		MaxBytes:               -1,
		MaxMsgSize:             -1,
		MaxMsgs:                -1,
		MaxConsumers:           -1,
		Discard:                jetstream.DiscardNew,
		Storage:                c.Storage,
		Replicas:               c.Replicas,
		Placement:              c.Placement,
		AllowRollup:            !c.Sealed,
		DenyDelete:             true,
		DenyPurge:              c.Sealed,
		AllowDirect:            true,
		AllowMsgTTL:            c.MessageTTL == Required || c.MarkerTTL != 0,
		AllowAtomicPublish:     c.AtomicPublish == Required,
		SubjectDeleteMarkerTTL: c.MarkerTTL,
		Metadata:               c.Metadata,
	}
	if c.MaxBytes > 0 {
		s.MaxBytes = c.MaxBytes
	}
	if c.MaxValueSize > 0 {
		s.MaxMsgSize = c.MaxValueSize
	}
	if c.DiscardOld {
		s.Discard = jetstream.DiscardOld
	}
	if c.Compression {
		s.Compression = jetstream.S2Compression
	}
	return s
}
