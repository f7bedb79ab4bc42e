package store

import "github.com/typedfold/fold/runtime/kv"

// MetaOwed is the former name of MetaPendingAudit.
//
// Deprecated: Use [MetaPendingAudit].
const MetaOwed = MetaPendingAudit

// OwedOf is the former name of PendingAuditOf.
//
// Deprecated: Use [PendingAuditOf].
func OwedOf(g Getter) (kv.PendingAudit, error) { return PendingAuditOf(g) }
