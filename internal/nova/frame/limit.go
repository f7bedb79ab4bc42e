package frame

import (
	"math/bits"

	"github.com/typedfold/fold/internal/nova"
)

// uvarint returns the encoded size of n.
func uvarint(n int) int { return (bits.Len64(uint64(n)|1) + 6) / 7 }

// The maximum overhead of a batch and of a record beyond nova.BatchBytes. Length prefixes add less than a 64th of the data.
const (
	batchHead  = 2 + nova.MaxTokenBytes + 20
	recordHead = 12
)

// MaxBatch returns the size, as nova.BatchBytes counts it, up to which every batch fits into a message of the given size.
func MaxBatch(message int) int {
	n := (message - Head - batchHead - nova.MaxBatchRecords*recordHead) / 65 * 64
	return max(0, min(n, nova.MaxBatchBytes))
}
