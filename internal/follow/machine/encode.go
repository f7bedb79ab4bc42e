package machine

import (
	"encoding/binary"

	"github.com/typedfold/fold/runtime/kv"
)

// AppendState appends an encoding of the state. Machines with the same Config and encoding behave alike, except for
// timer durations and the errors that they stop with.
func (m *M) AppendState(out []byte) []byte {
	w, r, a := &m.watch, &m.repair, &m.audit
	out = append(out, byte(m.phase)|byte(m.stage)<<4, byte(r.step)|byte(a.step)<<3|byte(m.queue.window)<<6,
		bits(m.hydrated, m.retryArmed, m.stopWith != nil, r.step == repairNeeded && r.err != nil, a.step == auditRunning && a.stale, a.asked, a.unproven),
		bits(w.headKnown, w.relisting, w.caughtUp, w.bulk, w.bulked, w.receiving, w.evicts))
	out = appendCursor(appendCursor(out, m.committed), m.seen)
	out = appendAudit(appendAudit(out, m.pendingAudit), m.storedAudit)
	out = m.doubts.appendState(binary.AppendUvarint(out, a.laterGap))
	transient := m.transient
	if m.cfg.GrowAfter > 0 { // more of them change only the pauses, and the count in an error
		transient = min(transient, m.cfg.GrowAfter)
		out = append(out, bits(m.stage == stageHooks && m.alone))
	}
	for _, n := range []int{m.failures - m.transient, transient, m.queue.draining} {
		out = binary.AppendUvarint(out, uint64(n))
	}
	if w.headKnown && !w.caughtUp {
		out = binary.AppendUvarint(out, w.head)
	}
	if w.bulk && m.cfg.BulkParts > 0 {
		out = binary.AppendUvarint(out, uint64(w.bulkSize))
	}
	if r.step == repairNeeded {
		out = append(out, byte(r.end))
	}
	if r.step == repairRunning || r.step == repairDecided {
		out = appendAudit(out, r.since)
	}
	if r.step >= repairDecided {
		o := &r.outcome
		out = appendAudit(appendCursor(append(out, bits(o.Relist, o.NewLog)), o.Cursor), o.PendingAudit)
		out = appendGap(out, o.WholeLog)
	}
	out = binary.AppendUvarint(out, uint64(len(m.queue.batches)))
	for i := range m.queue.batches {
		out = appendBatch(out, &m.queue.batches[i])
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
	for _, n := range []uint64{
		b.ID, uint64(b.Updates), uint64(b.Bytes), b.High.Seq(), b.HighMillis, b.Frontier, b.FrontierMillis,
	} {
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
