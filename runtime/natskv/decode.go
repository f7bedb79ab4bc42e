package natskv

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/bucket"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// Message headers, in their wire spelling.
const (
	headerOperation    = "KV-Operation"
	headerMarkerReason = "Nats-Marker-Reason"
	headerContentType  = "Content-Type"
	headerAuthor       = "Fold-Author"
	headerMsgSize      = "Nats-Msg-Size"
	headerTTL          = "Nats-TTL"
	headerRollup       = "Nats-Rollup"
	headerStreamSource = "Nats-Stream-Source"
	headerExpectedSeq  = "Nats-Expected-Last-Subject-Sequence"
	headerExpectedOf   = "Nats-Expected-Last-Subject-Sequence-Subject"

	operationDel   = "DEL"
	operationPurge = "PURGE"
	rollupSubject  = "sub"
)

// applyHeaders sets u's operation, reason, content type, TTL and place in a batch from a message's headers and size. The common case of no
// headers is fast.
func (b *Bucket) applyHeaders(u *kv.Update, h nats.Header, size int) {
	emptyPut := b.cfg.EmptyPut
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
	u.ContentType, u.Author = first(h, headerContentType), bucket.CleanAuthor(first(h, headerAuthor))
	b.applyBatchHeaders(u, h)
	u.Op = kindToOp(protocol.EventKindOf(op, marker, size == 0, emptyPut == EmptyPutIsTombstone))
	if ttl := ttlOf(h); ttl != 0 && !b.ignoresTTL.Load() {
		u.TTL = ttl
		if ttl > 0 {
			b.sawTTL.Store(true)
		}
	}
}

// applyBatchHeaders sets u's place in an atomic batch. A source interleaves batches with other messages, and a mirror with a filter
// may never get the last message of one, so our header does not apply to their copies. Before 2.12 those keep the server's.
func (b *Bucket) applyBatchHeaders(u *kv.Update, h nats.Header) {
	number := func(text string) uint16 {
		n, _ := strconv.ParseUint(text, 10, 16) // the maximum if it is larger
		return uint16(n)
	}
	seq, length, ours := strings.Cut(first(h, headerBatchPlace), "/")
	ours = ours && !b.filtered.Load() && first(h, headerStreamSource) == ""
	switch {
	case first(h, headerBatchID) != "":
		u.BatchSeq, u.BatchEnd = number(first(h, headerBatchSeq)), first(h, headerBatchCommit) != ""
	case ours:
		u.BatchSeq, u.BatchEnd = number(seq), seq == length
	}
	if ours && number(length) < math.MaxUint16 {
		u.BatchLen = number(length)
	}
}

// ttlOf returns a message's TTL as nats-server's parseMessageTTL reads it: in whole seconds, -1 for "never", 0 for none.
func ttlOf(h nats.Header) time.Duration {
	text := first(h, headerTTL)
	if text == "" {
		return 0
	}
	if strings.EqualFold(text, ttlNever) {
		return -1
	}
	if d, err := time.ParseDuration(text); err == nil {
		return max(d.Truncate(time.Second), 0)
	}
	seconds, _ := strconv.ParseUint(text, 10, 64) // the server refuses what is no number
	return time.Duration(min(seconds, math.MaxInt64/uint64(time.Second))) * time.Second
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
