package follower

import "github.com/typedfold/fold/internal/kv/trim"

const (
	// fullShare is above the 90% to which cleaners let a healthy bucket fill.
	fullShare = 0.95
	// fillingShare is the threshold of the alert FoldBucketFilling.
	fillingShare = 0.8
)

// LogFull reports whether a recent reading shows a log that refuses writes, or is about to.
func (f *Follower) LogFull() bool {
	info := &f.log.latest.Load().info
	return isFull(f.LogUsed(), trim.Size{Bytes: info.Bytes, Messages: info.Messages})
}

// isFull reports whether a log is full, given the share of its limit that its messages use. One with large values
// refuses them well below fullShare.
func isFull(used float64, size trim.Size) bool {
	if used <= fillingShare {
		return false
	}

	free := (1 - used) / used // as a share of size
	freeBytes := free * float64(size.Bytes)
	freeMessages := free * float64(size.Messages)

	// Cleaners let a very large bucket fill beyond fullShare.
	isRoomy := freeBytes > trim.AmpleBytes/2 || freeMessages > trim.AmpleMessages/2
	isNearLimit := used > fullShare && !isRoomy
	return isNearLimit || freeMessages < 1
}
