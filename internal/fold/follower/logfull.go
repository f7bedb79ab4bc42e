package follower

const (
	// fullShare is above the 90% to which cleaners let a healthy bucket fill.
	fullShare = 0.95
	// fillingShare is the threshold of the alert FoldBucketFilling.
	fillingShare = 0.8
)

// LogFull reports whether a recent reading shows a log that refuses writes, or is about to.
func (f *Follower) LogFull() bool {
	return isFull(f.LogUsed(), f.log.latest.Load().info.Messages)
}

// isFull reports whether a log is full, given the share of its limit that its messages use. One with large values
// refuses them well below fullShare.
func isFull(used float64, messages uint64) bool {
	averageFits := messages == 0 || used+used/float64(messages) <= 1
	return used > fullShare || used > fillingShare && !averageFits
}
