package bucket

import "github.com/typedfold/fold/runtime/kv"

// KeepsDoubtfulRow reports whether a restore keeps a row that may have been evicted or deleted. last is the operation of the key's
// last message in the bucket, or 0 if there is none. A delete marker settles the doubt, and the watch after the restore may
// begin past it.
func KeepsDoubtfulRow(last kv.Op) bool { return !last.Removes() }
