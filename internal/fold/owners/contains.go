package owners

// ContainsSession reports whether an encoded row has the ID of a session in it.
func ContainsSession(value []byte) bool { return sessionIDs.In(string(value)) }
