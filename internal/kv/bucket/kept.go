package bucket

import "github.com/typedfold/fold/runtime/kv"

// This file has the decisions for writing a kept row: one that the bucket has evicted, and that nodes still serve.
//
// Such a write takes the row from its node, and expects the key to have no message, or only its age-out marker. That
// condition alone would lose an update:
//
//	revision 5    a = 1    evicted; the last write that a lagging node has applied
//	revision 9    a = 2    evicted too
//	revision 12            the bucket's first revision
//
// The key has no message, so the server would accept a write that is based on a = 1. The node therefore first applies
// everything up to revision 11, or finds that it can't. A later write is still in the bucket, and fails the condition.

// LeavesRow reports whether nodes may keep a row for a key whose last message has that operation. 0 is no message.
func LeavesRow(last kv.Op) bool { return last == 0 || last == kv.OpAgedOut }

// KeepsDoubtfulRow reports whether a restore keeps a row that may have been evicted or deleted. last is the operation
// of the key's last message in the bucket, or 0 if there is none. A delete marker settles the doubt, and the watch
// after the restore may begin past it.
func KeepsDoubtfulRow(last kv.Op) bool { return !last.Removes() }

// Expected returns the version that a condition asks of a key's last message. It is unknown for no message.
func Expected(at kv.Version) kv.Version {
	if at == kv.NoMessage() {
		return kv.Version{}
	}
	return at
}

// ExpectsNoRow reports whether op is a create, or the update with which a plan adds a row.
func ExpectsNoRow(op *kv.BatchOp) bool {
	return op.Kind == kv.BatchCreate || (op.Kind == kv.BatchUpdate && op.At.IsUnknown())
}

// WhileEvicted returns the condition with which an update or a delete replaces a kept row. marker is the version of the
// key's age-out marker, or unknown if it has no message.
func WhileEvicted(kind kv.BatchKind, marker kv.Version) kv.Version {
	if kind == kv.BatchDelete && marker.IsUnknown() { // which would be no condition
		return kv.NoMessage()
	}
	return marker
}

// NeverMatches returns a condition that fails on every key. No log reaches kv.NoMessage or the revision before it, but
// a bucket takes the former for a key without a message.
func NeverMatches() kv.Version { return kv.Revision(kv.NoMessage().Seq() - 1) }
