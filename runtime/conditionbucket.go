package runtime

// findBucketFull does not tell a mirror from its origin, since fold bucket check has the remedy for each.
func findBucketFull(s *inspection) {
	if s.BucketFull {
		s.add("to see how to make room, run `fold bucket check "+s.Bucket+"` against this node's server",
			"the bucket is %.0f%% full; "+
				"at its limit a bucket refuses writes, and a mirror misses updates or drops rows",
			100*s.BucketUsed)
	}
}
