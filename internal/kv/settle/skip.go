package settle

import "github.com/typedfold/fold/runtime/kv"

// Commit describes a commit of a bucket's updates.
type Commit struct {
	Before     uint64 // the fold's settled revision before the commit
	Delivered  uint64 // the watch's settled revision at the commit's last update
	ReplacedAt uint64 // the revision of the newest correction of a value that the fold has omitted
	Cursor     uint64 // the cursor after the commit
}

// Settled returns the settled revision after the commit. An omitted value counts like one that the watch has skipped.
func (c Commit) Settled() uint64 {
	if c.Delivered < c.ReplacedAt {
		return min(c.Before, c.Cursor)
	}
	return min(max(c.Before, c.Delivered), c.Cursor)
}

// Skip describes a delivery that may have skipped a delete.
type Skip struct {
	// Why has the reasons for an audit that its revisions give.
	Why kv.AuditReason
	// Evicted means that the watch reports evicted messages among the skipped ones.
	Evicted bool
	// ByTTL means that the fold was behind, in a bucket where a delete can have expired by its own TTL since.
	ByTTL bool
	// Mirrors means that a table drops the rows which the bucket lacks. Continues means that the tables keep such rows
	// and go on across gaps, in a bucket where rows expire too.
	Mirrors, Continues bool
	// Routine means that an absence or the library's own messages have left the gap, and an audit would soon clear it.
	Routine bool
}

// Doubt tells a fold how to recover from a Skip.
type Doubt struct {
	// Why has the reasons for an audit, and Urgent means that it should not wait for its interval.
	Why    kv.AuditReason
	Urgent bool
	// Lost means that no listing can show the delete, so the rows that the bucket lacks must be marked as unconfirmed.
	Lost bool
}

// MayHideExpiry reports whether the fold may serve a row that has ended by a TTL which it never saw.
func (s Skip) MayHideExpiry() bool { return s.ByTTL && s.Mirrors }

// Doubt returns the consequences of the skip.
func (s Skip) Doubt() Doubt {
	gap := s.Why&kv.AuditMarkers != 0
	d := Doubt{Why: s.Why, Urgent: gap && (s.MayHideExpiry() || s.Routine)}
	if s.Evicted || gap && s.ByTTL && s.Continues {
		d.Why, d.Lost = s.Why&^kv.AuditMarkers|kv.AuditListing, true
	}
	return d
}
