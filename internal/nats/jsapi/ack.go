package jsapi

import (
	"math"
	"strings"
)

// Ack is the metadata in a delivery's reply subject. The zero value means unknown.
type Ack struct {
	StreamSeq   uint64
	ConsumerSeq uint64
	UnixNano    int64
	Pending     uint64 // the matching messages that the consumer has left
}

// ackTokensLegacy counts the tokens of $JS.ACK.<stream>.<consumer>.<delivered>.<sseq>.<dseq>.<ts>.<pending>; the
// modern form has a domain and an account token before the stream, and may have more tokens after pending.
const (
	ackTokensLegacy = 9
	ackTokensModern = 11
	ackPrefix       = "$JS.ACK."
)

// AckParser parses the reply subjects of one consumer. It caches their common prefix, so a delivery costs one
// comparison and five numbers. The zero value is ready to use. It never allocates.
type AckParser struct {
	head   string // prefix of a valid subject, through the dot before <delivered>
	modern bool
}

// Parse parses a reply subject. It returns false and no position if reply is not an ack subject.
func (p *AckParser) Parse(reply string) (info Ack, ok bool) {
	if n := len(p.head); n > 0 && len(reply) > n && reply[:n] == p.head {
		return parseAckNumbers(reply, n, p.modern)
	}
	head, modern, ok := splitAckHead(reply)
	if !ok {
		return Ack{}, false
	}
	if info, ok = parseAckNumbers(reply, len(head), modern); ok {
		p.head, p.modern = head, modern
	}
	return info, ok
}

// splitAckHead finds the part of a reply subject before its numbers.
func splitAckHead(reply string) (head string, modern, ok bool) {
	if !strings.HasPrefix(reply, ackPrefix) {
		return "", false, false
	}
	tokens, skip := strings.Count(reply, ".")+1, 2 // stream and consumer
	switch {
	case tokens == ackTokensLegacy:
	case tokens >= ackTokensModern:
		modern, skip = true, 4
	default:
		return "", false, false
	}
	at := len(ackPrefix)
	for range skip {
		n := strings.IndexByte(reply[at:], '.')
		if n <= 0 {
			return "", false, false
		}
		at += n + 1
	}
	return reply[:at], modern, true
}

// parseAckNumbers parses <delivered>.<sseq>.<dseq>.<ts>.<pending> at s[at:]. Only the modern form allows more tokens.
func parseAckNumbers(s string, at int, modern bool) (info Ack, ok bool) {
	r := numbers{s: s, at: at, ok: true}
	if len(s)-at > 2 && s[at] == '1' && s[at+1] == '.' {
		r.at += 2 // without acknowledgements each message is delivered once
	} else {
		r.next()
	}
	info.StreamSeq, info.ConsumerSeq = r.next(), r.next()
	ts := r.time()
	info.Pending = r.last(modern)
	if !r.ok || info.StreamSeq == 0 || info.StreamSeq == math.MaxUint64 || info.ConsumerSeq == 0 || ts > math.MaxInt64 {
		return Ack{}, false
	}
	info.UnixNano = int64(ts)
	return info, true
}

// maxDigits is how many digits always fit in 64 bits.
const maxDigits = 19

// fits reports whether an n-digit number, parsed as v, fits in 64 bits. A 20-digit number does only if its first digit
// is 1 and v has not wrapped around below 1e19.
func fits(n int, first byte, v uint64) bool {
	return n > 0 && (n <= maxDigits || n == maxDigits+1 && first == '1' && v >= 1e19)
}

// numbers parses dot-separated numbers. ok is false after an invalid one.
type numbers struct {
	s  string
	at int
	ok bool
}

// next returns the next number and skips the dot after it.
func (r *numbers) next() uint64 {
	v, end := digits(r.s, r.at)
	if end >= len(r.s) || r.s[end] != '.' || !fits(end-r.at, r.s[r.at], v) {
		r.ok, end = false, len(r.s)-1
	}
	r.at = end + 1
	return v
}

// last returns the final number. Only in the modern form may a dot follow it.
func (r *numbers) last(modern bool) uint64 {
	v, end := digits(r.s, r.at)
	if end == r.at || !fits(end-r.at, r.s[r.at], v) || end < len(r.s) && (!modern || r.s[end] != '.') {
		r.ok = false
	}
	return v
}

// time is a faster next for timestamps, which have 19 digits until the year 2286. It parses 16 of them, eight at a
// time.
func (r *numbers) time() uint64 {
	if len(r.s)-r.at <= maxDigits || r.s[r.at+maxDigits] != '.' {
		return r.next()
	}
	t := r.s[r.at : r.at+maxDigits]
	hi, ok := eightDigits(t[:8])
	lo, ok2 := eightDigits(t[8:16])
	rest, end := digits(t, 16)
	if !ok || !ok2 || end != maxDigits {
		r.ok = false
	}
	r.at += maxDigits + 1
	return (hi*1e8+lo)*1e3 + rest
}

// digits parses the digits at s[at:] and returns the index after them. There may be none, and at may be past the end of
// s. The caller checks for overflow with fits.
func digits(s string, at int) (v uint64, end int) {
	for end = at; end < len(s); end++ {
		d := uint64(s[end]) - '0'
		if d > 9 {
			break
		}
		v = v*10 + d
	}
	return v, end
}

// eightDigits parses 8 digits in one 64-bit word (SWAR), combining pairs, then fours, then all eight.
func eightDigits(s string) (v uint64, ok bool) {
	_ = s[7]
	x := uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24 |
		uint64(s[4])<<32 | uint64(s[5])<<40 | uint64(s[6])<<48 | uint64(s[7])<<56
	const high, threes = 0xf0f0f0f0f0f0f0f0, 0x3333333333333333
	ok = (x&high | (x+0x0606060606060606)&high>>4) == threes
	x -= 0x3030303030303030
	x = x*10 + x>>8
	x = ((x & 0x000000ff000000ff) * (100 + 1000000<<32)) + ((x >> 16 & 0x000000ff000000ff) * (1 + 10000<<32))
	return x >> 32, ok
}
