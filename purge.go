package fold

import runtime "github.com/typedfold/fold/runtime"

// Purge makes a Delete remove the key's earlier values too: from the bucket at once, and soon after from the files of each
// running node. For a lone secret that takes about ten seconds. It can't be reverted. See docs/guides/secrets.md.
func Purge() DeleteOption { return runtime.Purge() }
