package natskv

import (
	"strconv"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Message headers, in their wire spelling.
const (
	headerOperation    = "KV-Operation"
	headerMarkerReason = "Nats-Marker-Reason"
	headerContentType  = "Content-Type"
	headerMsgSize      = "Nats-Msg-Size"
	headerTTL          = "Nats-TTL"
	headerRollup       = "Nats-Rollup"
	headerExpectedSeq  = "Nats-Expected-Last-Subject-Sequence"
	headerExpectedOf   = "Nats-Expected-Last-Subject-Sequence-Subject"
	headerStatus       = "Status"
	headerDescription  = "Description"

	operationDel   = "DEL"
	operationPurge = "PURGE"
	rollupSubject  = "sub"
)

// applyHeaders sets u's operation, reason and content type from a message's headers and size. The common case of no
// headers is fast.
func applyHeaders(u *kv.Update, h nats.Header, size int, emptyPut EmptyPut) {
	u.Op, u.Reason = kv.OpPut, kv.ReasonUser
	if len(h) == 0 {
		if size == 0 {
			u.Op = kindToOp(protocol.EventKindOf(protocol.KVOperationNone, protocol.MarkerNone, true, emptyPut == EmptyPutIsTombstone))
		}
		return
	}
	op := protocol.KVOperationNone
	switch first(h, headerOperation) {
	case operationDel:
		op = protocol.KVOperationDel
	case operationPurge:
		op = protocol.KVOperationPurge
	}
	marker := protocol.MarkerNone
	switch first(h, headerMarkerReason) {
	case "MaxAge":
		marker, u.Reason = protocol.MarkerMaxAge, kv.ReasonMaxAge
	case "Purge":
		marker, u.Reason = protocol.MarkerPurge, kv.ReasonPurge
	case "Remove":
		marker, u.Reason = protocol.MarkerRemove, kv.ReasonRemove
	}
	u.ContentType = first(h, headerContentType)
	u.Op = kindToOp(protocol.EventKindOf(op, marker, size == 0, emptyPut == EmptyPutIsTombstone))
}

// first returns a header's first value. It indexes the map directly, since the names are not in canonical MIME form.
func first(h nats.Header, name string) string {
	if v := h[name]; len(v) > 0 {
		return v[0]
	}
	return ""
}

// statedSize returns the size of the value, even for a headers-only delivery.
func statedSize(h nats.Header, data []byte) int {
	if s := first(h, headerMsgSize); s != "" && len(data) == 0 {
		if n, err := strconv.Atoi(s); err == nil {
			return n
		}
	}
	return len(data)
}
