package bucket

import "github.com/typedfold/fold/runtime/protocol"

// FenceCovers reports whether a write that expects last as the log's last revision also checks the fence record.
// Unlike in [protocol.FenceFollows], that revision may be predicted.
// It does not matter whose messages lie between t.Tail and last, as long as a whole record does not fit there.
func FenceCovers(t protocol.FenceTail, fence, last uint64) bool {
	return protocol.FenceFollows(t, fence) && t.Tail <= last && last-t.Tail < protocol.FenceKeys
}
