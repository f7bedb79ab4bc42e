package erase

// FirstList recognizes the first listing of a bucket into an empty store. A message that the bucket had before that listing hides
// no purge that matters, since the store never had the values before it. The zero value is for a store that is not empty.
type FirstList struct {
	// Open is true while the store has only what that watch has delivered.
	Open bool
	head uint64
}

// Next takes each batch in order, and returns the revision up to which its updates hide no purge. listedTo is the log's last
// revision when the batch's watch began its listing, or 0 if the batch is not from such a watch.
func (f *FirstList) Next(listedTo uint64) uint64 {
	if f.Open && listedTo != 0 && (f.head == 0 || f.head == listedTo) {
		f.head = listedTo
	} else {
		*f = FirstList{}
	}
	return f.head
}
