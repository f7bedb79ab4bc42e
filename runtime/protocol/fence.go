package protocol

// FenceKeys is the number of reserved keys to which the fence record is written, atomically. While a conditional write
// is in flight, a replicated stream rejects others that check the same key, so writes rotate through the keys. The
// number is not a bucket setting, because a Fence that read a stale setting would miss keys that other writers check.
const FenceKeys = 64

// FenceSeen is the result of reading the fence record. It may not be the current record, since a partitioned leader
// serves stale reads for seconds. It is accurate for Revision, since messages are immutable.
type FenceSeen struct {
	// Present is true if there is a record, and Readable if it is valid.
	Present, Readable bool
	// Holds is true if the record's token equals the writer's, which is empty if the writer has none.
	Holds bool
	// Revision is the revision of the record's first key.
	Revision uint64
}

// FencedStep is the result of PlanFenced.
type FencedStep uint8

const (
	// FencedUnknown fails the write because the record is unreadable.
	FencedUnknown FencedStep = iota
	// FencedAbsent fails the write because the writer has a token and the bucket has no record.
	FencedAbsent
	// FencedUnchecked writes unconditionally to a bucket that is not fenced. Expecting no record would prove nothing: a
	// log that lost its record would pass too.
	FencedUnchecked
	// FencedWrite writes on condition that the record at Revision is still current.
	FencedWrite
	// FencedProve means that the record has another token. An empty conditional write must prove the record current
	// before the error is returned.
	FencedProve
)

func (s FencedStep) String() string {
	return [...]string{"unknown", "absent", "unchecked", "write", "prove"}[s]
}

// PlanFenced returns a writer's next step after it has read the fence record. presents is true if it has a token.
func PlanFenced(presents bool, s FenceSeen) FencedStep {
	switch {
	case !s.Present && presents:
		return FencedAbsent
	case !s.Present:
		return FencedUnchecked
	case !s.Readable || s.Revision == 0:
		return FencedUnknown
	case s.Holds:
		return FencedWrite
	}
	return FencedProve
}

// FenceCheck returns the fence key that the nth write of a process checks, and its expected revision. The keys were
// written in one batch, so their revisions are consecutive.
func FenceCheck(revision, n uint64) (key int, expect uint64) {
	i := n % FenceKeys
	return int(i), revision + i
}

// CheckRefused describes the checked fence key after a write was rejected for a wrong revision.
type CheckRefused struct {
	// Expected is the revision that the write expected.
	Expected uint64
	// Found is the revision read afterwards, or 0 if the key is absent.
	Found uint64
}

// CheckMoved reports whether the key was rewritten or removed, so that the fence record must be read again. Otherwise
// the rejection had another cause or the read was stale, and the write may be retried.
func CheckMoved(r CheckRefused) bool { return r.Found == 0 || r.Found > r.Expected }

// FenceProof is the result of an empty write that verifies the fence record.
type FenceProof struct {
	// Stored is true if the log acknowledged the write. Expected is the record revision that it required.
	Stored   bool
	Expected uint64
}

// FenceProved reports whether the record may be used to report that a writer is locked out, or that a token is already
// installed. The proof is sent after the request arrives, so the record was current during the request.
func FenceProved(s FenceSeen, p FenceProof) bool {
	return s.Present && s.Readable && p.Stored && p.Expected != 0 && p.Expected == s.Revision
}

// FenceInstall is the result of PlanFence.
type FenceInstall uint8

const (
	// FenceWrites writes the record unconditionally, so that the last Fence in the log wins.
	FenceWrites FenceInstall = iota
	// FenceProves means that the token appears to be installed, and only a proof is needed.
	FenceProves
)

// PlanFence returns the next step of a Fence after it has read the record. s.Holds refers to the token to install.
func PlanFence(s FenceSeen) FenceInstall {
	if s.Present && s.Readable && s.Holds && s.Revision != 0 {
		return FenceProves
	}
	return FenceWrites
}

// FenceTail records that a write conditional on the fence record at revision Fence was acknowledged at revision Tail.
type FenceTail struct{ Fence, Tail uint64 }

// FenceFollows reports whether expecting t.Tail as the log's last revision also checks the fence record: if nothing was
// written since, neither was a fence. Tail must come from an acknowledgement, since a revision that was read or
// predicted may belong to another message.
func FenceFollows(t FenceTail, fence uint64) bool {
	return fence != 0 && t.Fence == fence && t.Tail > fence
}
