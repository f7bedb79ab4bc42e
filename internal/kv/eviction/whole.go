package eviction

import "github.com/typedfold/fold/runtime/kv"

// This file judges a whole log, for a program that has no cursor, such as a command.

// shrinkFactor is how far a log is assumed to shrink at most, through deletes, after it has been full. It decides where
// the messages may be too large for a proof.
const shrinkFactor = 10

// LimitReached reports whether a log may have evicted a value under its present max age or size limit.
func LimitReached(log kv.LogInfo) bool {
	p := Of(log.Retention)
	switch {
	case !p.Bounded() || log.Retention.Complete:
		return false
	case log.Messages == 0: // an overwrite leaves a message
		return true
	}

	isAgeKnown := !log.Began.IsZero() && !log.ServerTime.IsZero()
	isYoung := isAgeKnown && log.ServerTime.Sub(log.Began) < log.Retention.MaxAge
	if p.ByAge() && !isYoung {
		return true
	}

	floor := p.Floor()
	if !p.BySize() || log.First <= 1 { // a full log removes its first message first
		return false
	}
	if !log.Mirror && (Gap{Floor: floor}).judgeSize(log, false) != MayBeEvicted {
		return false
	}
	byBytes := log.Bytes >= floor.Bytes/shrinkFactor
	byMessages := log.Last > floor.Messages && log.Messages >= floor.Messages/shrinkFactor
	return byBytes || byMessages
}

// TooYoungToEvict reports whether a log evicts only by age, and is younger than half of its max age. It may still have
// evicted under an earlier, lower max age, which only the nodes that ran then can know.
func TooYoungToEvict(log kv.LogInfo) bool {
	isAgeKnown := !log.Began.IsZero() && !log.ServerTime.IsZero() && !log.Sourced
	limit := Of(log.Retention).AgeLimit()
	return isAgeKnown && limit > 0 && log.ServerTime.Sub(log.Began) < limit/2
}

// HotKeys returns about how many keys can be overwritten in an otherwise empty log, before a gap looks like an eviction
// by size. limit is in bytes, and largest is as in kv.LogInfo.
func HotKeys(limit, largest uint64) uint64 {
	if largest == 0 {
		return 0
	}
	return max(limit/largest, 1) - 1
}
