package fold

import (
	"time"

	runtime "github.com/typedfold/fold/runtime"
)

// The default bounds of the journal.
const (
	journalAge   = 24 * time.Hour
	journalBytes = 64 << 20
)

// Journal bounds the journal: the values that the node has replaced, which a table's Log and Revert and the fold command
// read. The default is 24 hours and 64 MiB. Journal(0, 0) keeps none. A projection refuses any other bounds.
func Journal(maxAge time.Duration, maxBytes int64) Option {
	return func(c *Config) { c.Journal = runtime.JournalOptions{MaxAge: maxAge, MaxBytes: maxBytes} }
}

// RevertOptions select the changes that a table's Revert undoes.
type RevertOptions = runtime.RevertOptions
