package eviction

import "time"

// ttlSkew allows for the clocks of a log's servers, of which one removes a value and another reports the time.
const ttlSkew = time.Second

// EndedByTTL reports whether a value that the log no longer has is past its own TTL, so that its row is not kept. ttl
// is not positive for a value without one. A value that a limit has evicted earlier is kept until its TTL ends.
func (p Policy) EndedByTTL(ttl, age time.Duration) bool {
	nothingEvictsSooner := !p.BySize() && ttl <= p.r.MaxAge
	return ttl > 0 && (nothingEvictsSooner || age >= ttl-ttlSkew)
}
