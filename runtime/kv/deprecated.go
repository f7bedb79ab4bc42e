package kv

import "github.com/typedfold/fold/runtime/protocol"

// Stood is the former name of Watermark.
//
// Deprecated: Use [Watermark].
type Stood = Watermark

// Incarnation is the former name of LogIdentity.
//
// Deprecated: Use [LogIdentity].
type Incarnation = LogIdentity

// Owed is the former name of PendingAudit.
//
// Deprecated: Use [PendingAudit].
type Owed = PendingAudit

// Owes is the former name of AuditReason.
//
// Deprecated: Use [AuditReason].
type Owes = AuditReason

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
