// Package repair recovers a fold that cannot resume from its cursor, so that it again holds every key that was written
// and not deleted. If that cannot be done safely, it returns an error with the reason.
//
//   - A re-list deletes the rows that the bucket no longer lists. It requires an authoritative listing, one in which a
//     missing key was deleted rather than evicted.
//   - A restore applies an artifact. It is used if the listing is not authoritative.
//   - An audit runs alongside the fold and removes rows whose delete markers it missed.
//
// Memory use is bounded: fold and bucket are compared in key order, with an external sort.
//
// The package never writes to a store. Changes go to the caller's [Folder], and so through the fold's validation, hooks
// and store. The cursor moves only when the caller commits the [Outcome].
package repair
