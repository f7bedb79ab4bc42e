// Package derive runs the functions of derived values, and brings a store in line with them at a start.
//
// Derived values are only in memory, so each start computes them again. The function may then fail on a row that an earlier run
// has accepted, or succeed on one that it has rejected. [Recheck] stores those changes, so that reads from disk and from memory agree.
// It discards no value, because the next start may be able to use it.
package derive

// Key is what a start knows of one stored key.
type Key struct {
	// Rejected means that the newest value is rejected, and ByFunction that the function of a derived value was the cause.
	Rejected, ByFunction bool
	// HasLastGood means that the store has the last accepted value of a rejected key, served or withheld.
	HasLastGood bool
	// DropsRow means that the table serves no last accepted value.
	DropsRow bool
}

// Verdict is what becomes of a key. All but ServeNewest leave its newest value rejected.
type Verdict uint8

const (
	// ServeNothing is for a key without an accepted value.
	ServeNothing Verdict = iota
	// ServeNewest accepts the newest value.
	ServeNewest
	// ServeLastGood serves the last accepted value.
	ServeLastGood
	// WithholdNewest hides the row, and keeps its newest value as the last accepted one.
	WithholdNewest
	// WithholdLastGood hides the row, and keeps its last accepted value.
	WithholdLastGood
)

// Decide returns the verdict on a key. newest and lastGood report whether the function succeeds on those values. Each is called
// at most once, and none after one has succeeded.
func Decide(k Key, newest, lastGood func() bool) Verdict {
	switch {
	case (!k.Rejected || k.ByFunction) && newest():
		return ServeNewest
	case !k.Rejected:
		return WithholdNewest
	case !k.HasLastGood:
		return ServeNothing
	case !k.DropsRow && lastGood():
		return ServeLastGood
	}
	return WithholdLastGood
}
