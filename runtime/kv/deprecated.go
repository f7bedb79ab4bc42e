package kv

import "github.com/typedfold/fold/runtime/protocol"

// Incarnation, Owed and Owes remain the defined types: other packages' APIs contain them, and apidiff compares those by name.

// Stood is the former name of Watermark.
//
// Deprecated: Use [Watermark].
type Stood = Watermark

// Incarnation is the former name of LogIdentity.
//
// Deprecated: Use [LogIdentity].
type Incarnation struct {
	// CreatedUnixNano is the log's creation time, or 0 if none was recorded.
	CreatedUnixNano int64
	// AgeLimit is the lowest Retention.AgeLimit seen since the last watch was opened, in nanoseconds, or 0 for none.
	AgeLimit int64
	// Floor is the lowest Retention.Floor seen since then. AppendBytes omits it, so that older releases can read the
	// record.
	Floor Floor
	// Samples holds a few applied messages, newest last. It must not be modified.
	Samples []Sample
	// SampledLast states that the fold has received no message after the newest sample, or none at all if there is no
	// sample. A scoped watch then finds a rewound log by such a message. AppendBytes omits it.
	SampledLast bool
}

// Owed is the former name of PendingAudit.
//
// Deprecated: Use [PendingAudit].
type Owed struct {
	Why AuditReason
	// At is the highest revision at which an update may have been missed. With AuditListing on a log that has evicted
	// values, it is that of the last possible eviction, and the other reasons may be later.
	At uint64
}

// Owes is the former name of AuditReason.
//
// Deprecated: Use [AuditReason].
type Owes uint8

// OwesIdentity is the former name of AuditIdentity.
//
// Deprecated: Use [AuditIdentity].
const OwesIdentity = AuditIdentity

// OwesMarkers is the former name of AuditMarkers.
//
// Deprecated: Use [AuditMarkers].
const OwesMarkers = AuditMarkers

// OwesListing is the former name of AuditListing.
//
// Deprecated: Use [AuditListing].
const OwesListing = AuditListing

// ParseIncarnation is the former name of ParseLogIdentity.
//
// Deprecated: Use [ParseLogIdentity].
func ParseIncarnation(b []byte) (LogIdentity, error) { return ParseLogIdentity(b) }

// ParseOwed is the former name of ParsePendingAudit.
//
// Deprecated: Use [ParsePendingAudit].
func ParseOwed(b []byte) (PendingAudit, error) { return ParsePendingAudit(b) }

// Rank is the former name of Version.Seq.
//
// Deprecated: Use [Version.Seq].
func (v Version) Rank() uint64 { return v.Seq() }

// Kernel is the former name of Retention.Protocol.
//
// Deprecated: Use [Retention.Protocol].
func (r Retention) Kernel() protocol.Retention { return r.Protocol() }
