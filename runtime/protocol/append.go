package protocol

// Append holds the preconditions of one batch of records.
type Append struct {
	// Token is the writer's fencing token, or "" for none.
	Token string
	// InSession is false for a one-shot append. A session is valid only while SessionFence, the fence that it was
	// opened under, is current.
	InSession    bool
	SessionFence uint64
	// HasMatch is true if the batch's first record must get the number Match.
	HasMatch bool
	Match    uint64
}

// AppendSeen is the leader's state at its assignment cursor, the single point where batches are admitted.
type AppendSeen struct {
	// Leads is true if the log has acknowledged a write in this leader's epoch, and the leader has not stopped or been
	// asked to. A leader with failing writes still admits batches, since it acknowledges them only once stored.
	Leads bool
	// Installed is the token as of the cursor. Fence is the number of the fence that installed it, acknowledged or not.
	Installed string
	Fence     uint64
	// Cursor is the number of the next record, counting records in flight.
	Cursor uint64
}

// Admission is the result of AdmitAppend.
type Admission uint8

const (
	// AppendUnavailable means that this node is not the leader.
	AppendUnavailable Admission = iota
	// AppendFenced means that another token is installed, or a fence ended the session.
	AppendFenced
	// AppendMissed means that the first record would not get the number Match.
	AppendMissed
	// AppendAdmitted means that the records are numbered from Cursor on.
	AppendAdmitted
)

// AdmitAppend decides whether to accept a batch. It checks the token before Match, so that a locked-out writer is never
// led to retry with another number. A fenced session stays fenced if its token is installed again; one-shot appends,
// which only require an equal token, are then admitted.
func AdmitAppend(a Append, s AppendSeen) Admission {
	switch {
	case !s.Leads:
		return AppendUnavailable
	case a.Token != s.Installed, a.InSession && a.SessionFence != s.Fence:
		return AppendFenced
	case a.HasMatch && a.Match != s.Cursor:
		return AppendMissed
	}
	return AppendAdmitted
}

// FenceInstalls reports whether fencing with token needs a write. Installing the current token, even the empty one, is
// a no-op.
func FenceInstalls(token, installed string) bool { return token != installed }

// Proof is a leader's write that the log acknowledged. Sent is the leader's event counter when it was sent.
type Proof struct {
	Sent uint64
}

// ProofCovers reports whether p shows that the node was leader after a request arrived at event count requested, so
// that it may reply from its own state. A read would not prove this: a partitioned JetStream leader keeps serving reads
// for seconds.
func ProofCovers(p Proof, requested uint64) bool { return p.Sent > requested }

// FrameReply is the result of publishing a frame.
type FrameReply uint8

const (
	// FrameUnknown means that there was no reply. The frame may be stored.
	FrameUnknown FrameReply = iota
	// FrameStored means that the log acknowledged the frame.
	FrameStored
	// FrameRefused means that the log rejected the frame and will never store it. On a replicated log a server's
	// refusal does not prove that, since it may come from a deposed stream leader. It counts as FrameUnknown there.
	FrameRefused
)

// PendingFrame is a frame to resolve after a later takeover of the log, by its own leader or another. By then no
// frame of an earlier epoch can be stored.
type PendingFrame struct {
	Reply FrameReply
	// Place is the frame's log sequence if it was stored: its expected last sequence plus one.
	Place uint64
	// Epoch and Base are copied from the frame.
	Epoch, Base uint64
	// Fences is true for the frame that installs the fence numbered Fence. Other frames hold records from Base on.
	Fences bool
	Fence  uint64
}

// PlaceSeen is the result of reading from a pending frame's Place after the takeover. It may be stale, since a
// partitioned JetStream leader still serves reads.
type PlaceSeen struct {
	// Opened is the log sequence of a message of that takeover, or of the frame that opened the new epoch.
	Opened uint64
	// Found is the log sequence of the first frame at or after Place, or 0 if the read failed or found none.
	Found uint64
	// Epoch, Base and Fence come from that frame. They identify its leader and the state before its records.
	Epoch, Base, Fence uint64
}

// FrameFate is the result of SettleFrame.
type FrameFate uint8

const (
	// FateUnknown means that the frame may be stored.
	FateUnknown FrameFate = iota
	// FateStored means that the frame is stored and its batches can be acknowledged.
	FateStored
	// FateAbsent means that the frame is not stored and never will be.
	FateAbsent
)

// SettleFrame decides whether a pending frame was stored. Place, epoch and base identify a frame, because a chain
// assigns each place once and an epoch has one leader.
//
// A place at or after Opened was never reached. A read from an earlier place finds at least the opening frame, so one
// that finds nothing is stale or early. A frame found after the place proves it empty if that frame's state
// precedes the pending records or fence. Otherwise retention may have removed the pending frame.
func SettleFrame(f PendingFrame, at PlaceSeen) FrameFate {
	switch {
	case f.Reply == FrameStored:
		return FateStored
	case f.Reply == FrameRefused, f.Place >= at.Opened:
		return FateAbsent
	case at.Found < f.Place:
		return FateUnknown
	case at.Found == f.Place:
		if at.Epoch == f.Epoch && at.Base == f.Base {
			return FateStored
		}
		return FateAbsent
	case f.Fences && at.Fence >= f.Fence, !f.Fences && at.Base > f.Base:
		return FateUnknown
	}
	return FateAbsent
}

// LogAbilities lists the features that the servers of a stream's log support.
type LogAbilities struct {
	// ChecksEpoch is true if a frame can be made conditional on the newest control entry.
	ChecksEpoch bool
	// AtomicTakeover is true if a takeover writes all control entries or none.
	AtomicTakeover bool
}

// MayPipeline reports whether a leader may send a frame before the previous one is acknowledged. Such a frame expects a
// sequence that another node's takeover can get instead, and only the check of the epoch refuses it then.
func MayPipeline(a LogAbilities) bool { return a.ChecksEpoch && a.AtomicTakeover }
