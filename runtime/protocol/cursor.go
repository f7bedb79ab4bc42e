package protocol

// CursorStep is the input of NextCursor for one batch.
type CursorStep struct {
	// Current is the cursor's revision before the batch.
	Current uint64
	// High is the highest known revision in the batch, rejected updates included; 0 when it has none. Updates of
	// unknown revision do not count.
	High uint64
	// Frontier is the revision up to which every update in scope was delivered, or 0 if the watch reported none.
	Frontier uint64
}

// NextCursor returns the cursor to commit with a batch. It covers rejected updates, which need no redelivery, ignores
// updates of unknown revision, and never moves back.
func NextCursor(s CursorStep) uint64 { return max(s.Current, s.High, s.Frontier) }

// Hydrated reports whether cursor has reached head, the log's last revision when the watch began.
func Hydrated(cursor, head uint64) bool { return cursor >= head }
