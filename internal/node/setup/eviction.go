package setup

import (
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/follow/kept"
	"github.com/typedfold/fold/internal/kv/eviction"
	"github.com/typedfold/fold/internal/nats/kvstream"
)

// This file has the advice for the settings under which a bucket evicts, and for changing them.

const (
	onlyOnNodes = "the bucket may have evicted rows that only its nodes keep; they pass those on to new nodes, " +
		"but commands will no longer look for them"
	writeBack = "`fold restore-bucket DIR --keep-later` with the directory of a node that has them"

	afterRaisedAge = "if nodes use artifacts, export again once the max age is raised, since an older artifact may " +
		"lack evicted writes and still be accepted; use `fold export DIR --publish URL --key KEY`"

	evictsText = "evicts values, so each program must say what that means for its rows"
)

// enoughHotKeys is how many overwritten keys a size limit should allow for, if the bucket has no more keys than that.
const enoughHotKeys = 1000

// valueSizeFindings advises a maximum value size where nodes need it to tell overwrites from evictions.
func (b *Bucket) valueSizeFindings(info *jetstream.StreamInfo) []Finding {
	c := &info.Config
	if !discardsOld(c) || c.MaxBytes <= 0 || c.MaxMsgSize > 0 || c.Mirror != nil {
		return nil
	}

	hotKeys := eviction.HotKeys(uint64(c.MaxBytes), kvstream.Largest(c, b.js.Conn()))
	hasRoom := info.State.Bytes < uint64(c.MaxBytes)/2 // otherwise it probably does evict
	if hotKeys >= enoughHotKeys && (hotKeys >= info.State.NumSubjects || !hasRoom) {
		return nil
	}

	hint := "give a size above that of your largest row, as in: " + b.fixCommand("--max-value-size 16KiB")
	const text = "has no maximum value size, so nodes can take overwrites of more than %d keys for evictions, " +
		"and mark their rows as unconfirmed"
	return []Finding{b.finding(Note, "hot keys", hint, text, hotKeys)}
}

// keptRowFindings reports that a mirror's nodes can't get the rows that its origin evicts.
func (b *Bucket) keptRowFindings(origin *config) []Finding {
	if !hasLimit(origin) {
		return nil
	}

	const hint = "if a table keeps evicted rows, set Config.Domain on this site's nodes, so that they follow the origin"
	const text = "copies an origin that evicts, and its nodes can't get evicted rows from the origin's nodes"
	return []Finding{b.finding(Note, "kept rows", hint, text)}
}

// hidesEvictions reports whether the change of one setting ends the eviction of a bucket that may have evicted values.
// TTLs don't count as a remaining cause. Neither does a limit that is new in to, since that change may fail.
func hidesEvictions(name string, info *jetstream.StreamInfo, to *config) bool {
	from := &info.Config
	stillByAge := from.MaxAge > 0 && to.MaxAge > 0
	stillBySize := discardsOld(from) && discardsOld(to)
	if info.State.FirstSeq <= 1 || stillByAge || stillBySize {
		return false
	}

	switch name {
	case "max_age":
		return from.MaxAge > 0
	case "discard":
		return discardsOld(from)
	case "max_bytes":
		return discardsOld(from) && to.MaxBytes <= 0
	}
	return false
}

// beforeEvictionEnds returns the hint for a flag that hides evictions, and has not been confirmed.
func (b *Bucket) beforeEvictionEnds(c *config, flag string) string {
	confirm := b.fixCommand(flag, yesFlag)
	if c.Mirror != nil {
		return onlyOnNodes + "; if the origin has them, " + b.copyAgain(c) + "; otherwise, run: " + confirm
	}
	return onlyOnNodes + "; to make the change, run: " + confirm
}

// evictionAdvice returns what the operator must do after the change of one setting, or "".
func evictionAdvice(name string, info *jetstream.StreamInfo, to *config) string {
	switch {
	case hidesEvictions(name, info, to):
		return onlyOnNodes + "; to put them back, use " + writeBack
	case name == "max_age" && to.MaxAge > 0 && tighter(info.Config.MaxAge, to.MaxAge):
		return afterRaisedAge
	case beginsEviction(name, &info.Config, to):
		return "the bucket now " + evictsText + "; " + kept.ChoiceHint
	}
	return ""
}

// hasLimit reports whether a bucket evicts by age or by size.
func hasLimit(c *config) bool { return c.MaxAge > 0 || discardsOld(c) }

// beginsEviction reports whether the change of one setting gives a bucket a max age, or makes it discard old values.
func beginsEviction(name string, from, to *config) bool {
	switch name {
	case "max_age":
		return from.MaxAge == 0 && to.MaxAge > 0
	case "discard", "max_bytes":
		return !discardsOld(from) && discardsOld(to)
	}
	return false
}
