package settle

// Answer is what the leader of a replicated log says about it. Times are by that server's clock, in Unix nanoseconds.
type Answer struct {
	// Leader names the server, or is "" if there is none.
	Leader string
	// At is when it answered, and LastAt when it received the log's last message.
	At, LastAt int64
}

// SharesProof reports whether the head in the second answer covers every write that was acknowledged before the first was asked
// for. A leader that was replaced still answers, and may still store messages that it received earlier. But it stores none that
// it receives afterwards. So anybody's message proves as much as a marker of the caller's own.
func SharesProof(first, second Answer) bool {
	return first.Leader != "" && second.Leader == first.Leader && first.At != 0 && second.LastAt > first.At
}
