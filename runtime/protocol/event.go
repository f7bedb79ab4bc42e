package protocol

// EventKind is the effect of a message on its key.
type EventKind uint8

const (
	// EventPut sets a value, which may be empty.
	EventPut EventKind = iota
	// EventDelete deletes the key.
	EventDelete
	// EventPurge deletes the key and its history.
	EventPurge
	// EventAgedOut means that retention removed the key's last message, a value or a delete marker.
	EventAgedOut
)

// KVOperation is the message's KV-Operation header.
type KVOperation uint8

const (
	KVOperationNone KVOperation = iota
	KVOperationDel
	KVOperationPurge
)

// MarkerReason is the message's Nats-Marker-Reason header, which the server sets on its own delete markers.
type MarkerReason uint8

const (
	MarkerNone MarkerReason = iota
	MarkerMaxAge
	MarkerPurge
	MarkerRemove
)

// EventKindOf classifies a message. A server marker takes precedence over the KV-Operation header. A message with
// neither is a put even if it is empty, since a protobuf message of default values encodes to nothing. With
// emptyIsTombstone, for buckets written by the Rust library slipstream, it is a delete.
func EventKindOf(op KVOperation, reason MarkerReason, empty, emptyIsTombstone bool) EventKind {
	switch reason {
	case MarkerMaxAge:
		return EventAgedOut
	case MarkerPurge:
		return EventPurge
	case MarkerRemove:
		return EventDelete
	}
	switch op {
	case KVOperationDel:
		return EventDelete
	case KVOperationPurge:
		return EventPurge
	}
	if empty && emptyIsTombstone {
		return EventDelete
	}
	return EventPut
}
