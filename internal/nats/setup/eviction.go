package setup

import "github.com/nats-io/nats.go/jetstream"

// A node judges by the bucket's current settings whether it has evicted values. This file has the advice for the
// changes that mislead it.

const (
	onlyOnNodes = "the bucket may have evicted rows that only its nodes keep, and new nodes will lack them"
	writeBack   = "`fold restore-bucket DIR --keep-later` with the directory of a node that has them"

	afterRaisedAge = "if nodes use artifacts, export again once the max age is raised, since an older artifact may " +
		"lack evicted writes and still be accepted; use `fold export DIR --publish URL --key KEY`"

	ttlsText    = "allows TTLs, so a node that starts after an overwrite or a delete reports that rows may be missing"
	dropExpired = "in the proto file, give each table that is not for sessions " +
		"on_age_out: ON_AGE_OUT_DROP, which removes only expired rows"
	ttlsHint = dropExpired + "; or, to keep those, run nodes with fold.Artifacts from before the first write"
)

// hidesEvictions reports whether the change of one setting ends the eviction of a bucket that may have evicted values.
// TTLs don't count as a remaining cause, since nodes with NoTTLs disregard them. Neither does a limit that is new in
// to, since that change may fail.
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
	confirm := b.fixCommand(flag, "--yes")
	if c.Mirror != nil {
		return onlyOnNodes + "; if the origin has them, " + b.copyAgain(c) + "; otherwise, run: " + confirm
	}
	return onlyOnNodes + "; to keep them, first use " + writeBack + ", and repeat that right after the change; " +
		"to make the change, run: " + confirm
}

// evictionAdvice returns what the operator must do after the change of one setting, or "".
func evictionAdvice(name string, info *jetstream.StreamInfo, to *config) string {
	switch {
	case hidesEvictions(name, info, to):
		return onlyOnNodes + "; to keep them, now use " + writeBack
	case name == "max_age" && to.MaxAge > 0 && tighter(info.Config.MaxAge, to.MaxAge):
		return afterRaisedAge
	case name == "allow_msg_ttl":
		return "the bucket now " + ttlsText + "; " + dropExpired
	}
	return ""
}
