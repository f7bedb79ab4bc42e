package journal

import (
	"fmt"
	"time"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

// slack is how much older than the requested time a restored value may be, where the node has skipped writes. Without it one
// hot key, or a restart of a few seconds, would make the node refuse the whole revert. A revision is always exact.
const slack = 30 * time.Second

// Step is what a revert does to one key.
type Step struct {
	Key string
	// Verdict is RevertWrite, or why the key is left alone.
	Verdict protocol.RevertVerdict
	// Now is the key's newest value, and Then the one to restore.
	Now, Then Value
	// Unsure is true if the key may have had a newer value than Then, which the node skipped.
	Unsure bool
	// Authors are those of the changes that the step undoes. "" stands for a change without a label.
	Authors []string
	// Written is the revision of the write, or 0.
	Written uint64
	// Held is true if the key is left alone only because a batch would be torn. The Verdict is then RevertUntouched.
	Held bool

	// from and upTo are the revisions of the first and the last selected change.
	from, upTo uint64
	unit       int       // see plan.Change.Unit
	done       bool      // the write is stored, or its row has expired meanwhile
	expires    time.Time // when Then would have expired, if nodes would have removed it then
	spared     bool      // the Selection leaves the key out
	undated    bool      // the row was purged, and it is unknown whether that was before Until
}

func (s *Step) isPending() bool { return s.Verdict == protocol.RevertWrite && !s.done }

func (s *Step) isLost() bool {
	return s.Verdict == protocol.RevertErased || s.Verdict == protocol.RevertExpired ||
		s.Verdict == protocol.RevertRejected
}

func (s *Step) hold() { s.Verdict, s.Held = protocol.RevertUntouched, true }

// OutlivesTTL reports whether the step writes a TTL to a table that keeps expired rows.
func (s *Step) OutlivesTTL() bool {
	return s.Verdict == protocol.RevertWrite && s.Then.Exists && s.Then.TTL > 0 && s.expires.IsZero()
}

// expiry returns when the row that c replaced would have gone, or zero for never.
func (p *Plan) expiry(c *Change) time.Time {
	if !p.expires(c) {
		return time.Time{}
	}
	return agesOut(&c.Old, p.Log)
}

// expires reports whether nodes remove the row that c replaced when its value ages out.
func (p *Plan) expires(c *Change) bool { return c.Drops || p.h.ending.Ends(c.Key, c.Old.TTL) }

// agesOut returns when a value leaves the bucket by its age, or zero for never.
func agesOut(v *Value, log kv.LogInfo) time.Time {
	life := v.TTL
	if life == 0 {
		life = log.Retention.MaxAge
	}
	if life <= 0 || !v.Exists {
		return time.Time{}
	}
	return time.Unix(0, v.Written.UnixNano).Add(life)
}

func (h *History) checkLog(log kv.LogInfo) error {
	if h.Log != 0 && h.Log != log.Created.UnixNano() || log.Last < h.Head.Revision {
		return &notCovered{fmt.Sprintf("bucket %q was re-created or rewound, or is not the store's", log.Bucket),
			"check the server; `fold restore-bucket DIR --keep-later` writes the rows that a bucket has lost"}
	}
	return nil
}

// Covers returns an error unless the journal has the changes after a point. last is the log's last revision, or 0 if unknown.
func (h *History) Covers(to protocol.Point, last uint64) error {
	switch {
	case protocol.JournalCovers(h.From, h.Head, last, to):
		return nil
	case to.Before(h.From) && h.From.Revision == 0: // a revert to that revision would delete every row
		return &notCovered{fmt.Sprintf("it begins at %s, after revision 0", Stamp(h.From.UnixNano)),
			"the bucket was empty then; choose a later point, such as a revision that `fold log DIR` prints"}
	case to.Before(h.From) && h.latest != "" && len(h.Tables) > 1:
		return &notCovered{fmt.Sprintf("for table %s it begins at %s, after revision %d", h.latest, Stamp(h.From.UnixNano), h.From.Revision),
			fmt.Sprintf("give the prefix of another table, or --to %d for the earliest state of all", h.From.Revision)}
	case to.Before(h.From):
		return &notCovered{fmt.Sprintf("it begins at %s, after revision %d", Stamp(h.From.UnixNano), h.From.Revision),
			fmt.Sprintf("use the store of a node whose journal is older, or --to %d for the earliest state that this one has", h.From.Revision)}
	}
	return &notCovered{fmt.Sprintf("it ends at %s, at revision %d of %d", Stamp(h.Head.UnixNano), h.Head.Revision, last),
		"use the store of a node that is up to date; if a hook fails on a row, first overwrite or delete the key that `fold status DIR` names"}
}

func (h *History) skipped(c *Change) error {
	hint := fmt.Sprintf("use the store of another node, or --to %d", c.At.Revision)
	if after := c.Skip.After.Revision; after >= h.From.Revision {
		hint = fmt.Sprintf("use the store of another node, or --to %d for the state before those writes", after)
	}
	return &notCovered{fmt.Sprintf("between revisions %d and %d (%s) the node was down or behind, and missed writes, perhaps to %q",
		c.Skip.After.Revision, c.At.Revision, Stamp(c.At.UnixNano), c.Key), hint}
}

// Revisions returns the first and the last revision that Write has written, or zeros.
func (p *Plan) Revisions() (first, last uint64) {
	for _, s := range p.Steps {
		if s.Written != 0 && (first == 0 || s.Written < first) {
			first = s.Written
		}
		last = max(last, s.Written)
	}
	return first, last
}
