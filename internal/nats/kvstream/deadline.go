package kvstream

import (
	"time"

	"github.com/typedfold/fold/runtime/kv"
)

// This file goes by the server's clock for the values that have a deadline. The client's own clock may be far off.

// ServerTime estimates the server's time from the cached settings. It is early by the latency of that answer.
func (st *Stream) ServerTime() time.Time {
	s := st.Settings.Load()
	if s == nil || s.TimeStamp.IsZero() {
		return time.Now()
	}
	return s.TimeStamp.Add(time.Since(s.readAt))
}

// RestOfTTL returns the TTL with which a value that is written now ends at o.Expires.
func (st *Stream) RestOfTTL(o kv.PutOptions) time.Duration {
	if o.Expires == 0 || o.TTL <= 0 {
		return o.TTL
	}
	return max(min(o.TTL, time.Unix(0, o.Expires).Sub(st.ServerTime())), time.Second)
}

// EndIfOverdue turns a value that the server keeps beyond its deadline into an age-out marker. A TTL is rounded up, a
// write may arrive too late, and in a bucket with a history and markers the server raises a short TTL.
func (st *Stream) EndIfOverdue(u *kv.Update) {
	if u.Op == kv.OpPut && u.Expires != 0 && max(u.UnixNano, st.ServerTime().UnixNano()) >= u.Expires {
		u.Op, u.Reason, u.Value = kv.OpAgedOut, kv.ReasonMaxAge, nil
	}
}

// TTLSettings reports whether the stream may have values with a TTL, and whether it keeps earlier values of a key and
// can remove them with a write. It goes by the cached settings.
func (st *Stream) TTLSettings() (hasTTLs, hasHistory bool) {
	c := &st.Settings.Load().Config
	hasTTLs = c.AllowMsgTTL || st.SeenTTL.IsSeen()
	hasHistory = c.MaxMsgsPerSubject != 1 && c.AllowRollup
	return hasTTLs, hasHistory
}
