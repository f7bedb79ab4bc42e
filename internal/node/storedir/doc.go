// Package storedir decides where in its directory a node has its store, and replaces a store that is damaged.
//
// A start calls [Take], [Place.Inspect] and [Place.OpenStore]. If it fails, [Place.Recover] says whether to open the store again.
// It ends with [Place.Opened] or [Place.Failed].
//
// # Several processes
//
// One store is in the directory itself, its home. A process that starts beside another gets a copy in the folder overlap-N. A
// store that nobody uses is removed once another replaces it, and the last process to close moves its store home. No file names
// the current store: a start compares their contents, so a crash at any step does no harm.
//
// Stores are chosen, removed and moved only under the directory's lock.
//
//	overlap.go   chooses a store, and removes those that it replaces
//	running.go   copies the store of a running process
//	files.go     locks, removes and moves stores
//	adopt.go     replaces an empty store with the files of an artifact
//
// # Damage
//
// A damaged store is set aside so that its node loads the rows again, unless the store may be their only copy.
//
//	inspect.go   what a start does about damage
//	errors.go    what it tells the user
//	decide.go    the decision, as a pure function
//	check.go     asks the log and the peers for its inputs
//	origin.go    the file that records a store's log and cursor
//	salvage.go   the same facts from the files of a store that does not open
//	lost.go      damage with which a store still opens
//	dir.go       moves the files
package storedir
