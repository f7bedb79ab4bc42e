package machine

import (
	"encoding/binary"

	"github.com/typedfold/fold/runtime/kv"
)

// AppendState appends an encoding of the state. Machines with the same Config and encoding behave alike, except for
// timer durations and the errors that they stop with.
func (m *M) AppendState(out []byte) []byte {
	out = append(out, byte(m.phase), byte(m.stage),
		bits(m.seenEvicting, m.relisting, m.hydrated, m.bulk, m.bulked, m.windowArmed, m.windowOver, m.receiving),
		bits(m.retryArmed, m.ended, m.ended && m.end != nil, m.repairing, m.decided, m.reopen, m.newLog, m.stopWith != nil),
		bits(m.auditing, m.auditing && m.auditStale, m.auditArmed, m.auditDue, m.unproven, m.caughtUp, m.headKnown, m.auditAsked))
	out = appendCursor(appendCursor(out, m.committed), m.seen)
	out = appendAudit(appendAudit(out, m.pendingAudit), m.storedAudit)
	for _, n := range []int{m.failures, m.transient, m.draining} {
		out = binary.AppendUvarint(out, uint64(n))
	}
	if m.headKnown && !m.caughtUp {
		out = binary.AppendUvarint(out, m.head)
	}
	if m.ended {
		out = append(out, byte(m.endKind))
	}
	if m.repairing || m.decided {
		out = appendAudit(out, m.since)
	}
	if m.decided || m.reopen {
		o := &m.outcome
		out = appendAudit(appendCursor(append(out, bits(o.Relist, o.NewLog)), o.Cursor), o.PendingAudit)
	}
	out = binary.AppendUvarint(out, uint64(len(m.pending)))
	for i := range m.pending {
		out = appendBatch(out, &m.pending[i])
	}
	if m.stage == stageIdle {
		return out
	}
	return appendFlush(out, &m.flush)
}

func bits(flags ...bool) (b byte) {
	for i, f := range flags {
		if f {
			b |= 1 << i
		}
	}
	return b
}

func appendCursor(out []byte, c kv.Cursor) []byte {
	out = c.Version.AppendBytes(append(out, byte(c.Version.Len())))
	return binary.AppendUvarint(append(out, bits(c.SeenEvicting)), c.WrittenAt)
}

func appendAudit(out []byte, o kv.PendingAudit) []byte {
	return binary.AppendUvarint(append(out, byte(o.Why)), o.At)
}

func appendBatch(out []byte, b *Batch) []byte {
	out = append(out, bits(b.Alone))
	for _, n := range []uint64{b.ID, uint64(b.Updates), uint64(b.Bytes), b.High.Seq(), b.HighMillis, b.Frontier} {
		out = binary.AppendUvarint(out, n)
	}
	return out
}

func appendFlush(out []byte, f *Flush) []byte {
	out = appendAudit(appendCursor(append(out, bits(f.Bulk, f.MayExtend)), f.Cursor), f.PendingAudit)
	for _, n := range []int{f.Updates, f.Bytes, len(f.Batches)} {
		out = binary.AppendUvarint(out, uint64(n))
	}
	for _, id := range f.Batches {
		out = binary.AppendUvarint(out, id)
	}
	return out
}
