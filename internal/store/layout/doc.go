// Package layout says what a store records: its [Facts], its files, and the state of each key.
//
// # Spaces
//
// A store is one ordered map. The first byte of a key selects its space:
//
//	0x00  internal to pebblestore: a chain of commit numbers, and the ranges of keys that wait for an erasure
//	d     the newest record of each key
//	r     why that record was rejected
//	a     the last good record of a key whose newest one was rejected
//	w     that record instead, while the running release rejects it too
//	i     index entries
//	e     the TTL of each row that has one
//	u     the marks of unconfirmed rows
//	M     the cursor and the meta records
//	x     the rejection of each record that a projection set aside
//	n, v  all of these again, during a projection's rebuild or replay
//
// Keys are stored with 0x00 for ".". A record is the raw value with its revision, server time and content type.
//
// An index entry has no value. Its key is the table's prefix, a 16-digit hash of the index definition, the indexed tokens, the
// token of the index's order if it has one, and the rest of the row's key. A token over 4,096 bytes is replaced by its hash. The
// token of a host, path or CIDR pattern is a prefix of the token of whatever it matches.
//
// # The state of a key
//
// A key has a newest record. If its table has rejected that, the key also has a rejection, and may have a last good record.
// Reads return the last good record unless it is withheld. Only this package builds the ops for spaces r, a and w.
//
// # Meta records
//
// [ReadFacts] reads these:
//
//	bucket, scope  what the store follows
//	log            the identity of the log
//	floor          the lowest limits of a log that evicts by size or by TTLs
//	owed           the pending audit
//	loading        present until the first load ends
//	settled        the settled revision, while that is below the cursor
//	unmarked       present between a missed update and the audit that marks rows
//	mirror         present if all tables drop the rows that age out
//	expired        what the store does with expired rows, if the log has only TTLs
//	outlives       the key patterns whose expired rows it keeps
//	dropped        the key patterns whose evicted rows it has dropped
//	was-bounded    present once a limit may have evicted rows
//	transient      the cursor's revision, while all rows are owned or expiring
//
// The others are described where they are written:
//
//	follower    mirrored, aging, caught-up, load-doubt, large-keys, purge-seen, seen-ttl
//	rowcodec    rejected, and each table's count., usable. and secret.
//	migrate     each table's schema., fields., owned., earlier. and lost.
//	index       index., for each index that is built, and for the rules that each table's rows have passed
//	layout      complete, confirmed, index.(erasing), each table's removed., and until a start has ended,
//	            index.(adopted) and each table's checkpoints
//	groups      index.(groups), which lists the indexes that a row file should have
//	journal     journal, which counts the commits
//	projection  projection, takeover, incomplete, origin
//	runtime     scrubbed, once the reasons in space x hold no secrets
//
// # Files
//
// A fact is in a file if it must be readable when the store is not, or must stay out of artifacts. The table in files.go has
// every file of a store's directory. It says whether each is copied for an overlap, moved home, or set aside after damage.
package layout
