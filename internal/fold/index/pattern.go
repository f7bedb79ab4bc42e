package index

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/typedfold/fold/runtime/schema"
)

// A pattern matches what is looked up if its token is a prefix of that one's token, and a longer token is more specific.
// Tokens are stored, and have no control characters.
//
//	host  a.example.com  "com.example.a$"    *.example.com  "com.example."    *  ""    ::1  "[::1$"
//	path  /api/v1        "/api/v1/"          /              "/"
//	CIDR  10.0.0.0/8     "400001010"         ::/0           "6"

// Limits of patterns. They also bound the work for a lookup.
const (
	maxHost      = 253
	maxLabel     = 63
	maxPath      = 1024
	maxSegments  = 32
	maxHostInput = 4 * (maxHost + 1) // in UTF-8
	maxPattern   = maxPath + 1       // the longest token
)

var (
	errHost = errors.New(`not a host pattern: write a name or an IP address without a port, "*." and a name, or "*"`)
	errPath = fmt.Errorf(`not a path prefix: write up to %d segments and %d bytes that begin with "/", `+
		`without control characters and without a segment ".", ".." or "*"`, maxSegments, maxPath)
	errCIDR = errors.New(`not an IP range: write an address, or one with a length and no bits set after it, such as "10.0.0.0/8"`)
)

// appendPattern appends the token of a row's pattern.
func appendPattern(dst []byte, m schema.Match, text string) ([]byte, error) {
	switch m {
	case schema.MatchHost:
		return appendHostPattern(dst, text)
	case schema.MatchPath:
		return appendPathPattern(dst, text)
	}
	return appendCIDRPattern(dst, text)
}

// Query is what patterns are matched against. An index uses the fields that it has patterns for.
type Query struct {
	Host, Path string
	Addr       netip.Addr
}

// append appends the token to match patterns of one kind against.
func (q *Query) append(dst []byte, m schema.Match) []byte {
	switch m {
	case schema.MatchHost:
		dst, _ = appendHost(dst, withoutPort(q.Host)) // only "*" matches an invalid one
		return dst
	case schema.MatchPath:
		return appendPath(dst, q.Path)
	}
	if addr := q.Addr.Unmap(); addr.IsValid() {
		return appendBits(dst, addr, addr.BitLen())
	}
	return dst
}

// atMost returns the length of the longest prefix of token, up to n bytes, that a pattern can have, or -1.
func atMost(m schema.Match, token []byte, n int) int {
	switch {
	case n < 0 || n == len(token) || m == schema.MatchCIDR:
		return n
	case m == schema.MatchPath:
		if i := bytes.LastIndexByte(token[:n], '/'); i >= 0 {
			return i + 1
		}
		return -1
	case token[0] == '[':
		return 0
	}
	return bytes.LastIndexByte(token[:n], '.') + 1
}

func appendHostPattern(dst []byte, pattern string) ([]byte, error) {
	if pattern == "*" {
		return dst, nil
	}
	name, wild := strings.CutPrefix(pattern, "*.")
	b, ok := appendHost(dst, name)
	if !ok || wild && b[len(dst)] == '[' {
		return dst, errHost
	}
	if wild {
		b[len(b)-1] = '.'
	}
	return b, nil
}

// withoutPort removes the port of "name:80" or "[::1]:80".
func withoutPort(host string) string {
	rest := host
	for rest != "" && isDigit(rest[len(rest)-1]) {
		rest = rest[:len(rest)-1]
	}
	if name, ok := strings.CutSuffix(rest, ":"); ok && (strings.HasSuffix(name, "]") || !strings.Contains(name, ":")) {
		return name
	}
	return host
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// toPunycode maps names as a browser does. appendName checks the result.
var toPunycode = idna.New(idna.MapForLookup(), idna.StrictDomainName(false), idna.CheckHyphens(false), idna.BidiRule())

// appendHost appends the token of a name or an IP address. If host is neither, it appends nothing and returns false.
func appendHost(dst []byte, host string) ([]byte, bool) {
	if b, ok := appendName(dst, host); ok || len(host) > maxHostInput {
		return b, ok
	}
	if strings.ContainsFunc(host, func(r rune) bool { return r >= utf8.RuneSelf }) {
		if ascii, err := toPunycode.ToASCII(host); err == nil && utf8.ValidString(host) {
			return appendName(dst, ascii)
		}
		return dst, false
	}
	bracketed := strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]")
	if bracketed {
		host = host[1 : len(host)-1]
	} else if !strings.Contains(host, ":") {
		host = strings.TrimSuffix(host, ".")
	}
	if strings.Contains(host, ":") {
		host, _, _ = strings.Cut(host, "%") // the zone
	}
	addr, err := netip.ParseAddr(host)
	if err != nil || bracketed && addr.Is4() {
		return dst, false
	}
	return append(addr.Unmap().AppendTo(append(dst, '[')), '$'), true
}

// inLabel maps each byte that a label may have to lower case, and others to 0.
var inLabel = func() (t [256]byte) {
	for _, c := range "0123456789abcdefghijklmnopqrstuvwxyz-_" {
		t[c], t[unicode.ToUpper(c)] = byte(c), byte(c)
	}
	return t
}()

// appendName is appendHost for a name in ASCII. Its last label is not a number, as that of an IPv4 address is.
func appendName(dst []byte, name string) ([]byte, bool) {
	name = strings.TrimSuffix(name, ".")
	if len(name) > maxHost {
		return dst, false
	}
	b := append(append(dst, name...), '$')
	out, start, number := b[len(dst):], 0, true
	for end := 0; end <= len(name); end++ {
		if end < len(name) && name[end] != '.' {
			continue
		}
		if end == start || end-start > maxLabel {
			return dst, false
		}
		label := out[len(name)-end : len(name)-start]
		number = true
		for i := range label {
			c := inLabel[name[start+i]]
			if c == 0 {
				return dst, false
			}
			label[i], number = c, number && isDigit(c)
		}
		if start > 0 {
			out[len(name)-start] = '.'
		}
		start = end + 1
	}
	if number {
		return dst, false
	}
	return b, true
}

func appendPathPattern(dst []byte, pattern string) ([]byte, error) {
	if pattern != "" && pattern[0] != '/' || len(pattern) > maxPath || strings.ContainsFunc(pattern, isControl) {
		return dst, errPath
	}
	segments := 0
	for segment := range strings.FieldsFuncSeq(pattern, func(r rune) bool { return r == '/' }) {
		if segments++; segments > maxSegments || segment == "." || segment == ".." || segment == "*" {
			return dst, errPath
		}
	}
	return appendPath(dst, pattern), nil
}

func isControl(r rune) bool { return r < ' ' || r == 0x7F }

// appendPath appends the token of a path, cleaned as by path.Clean, so that /open/../admin is not under /open. It leaves
// out the segments from the first one on that no pattern can have.
func appendPath(dst []byte, path string) []byte {
	b := append(dst, '/')
	kept, omitted := 0, 0
	for path != "" {
		var segment string
		switch segment, path, _ = strings.Cut(path, "/"); {
		case segment == "" || segment == "." || segment == ".." && kept+omitted == 0:
		case segment == ".." && omitted > 0:
			omitted--
		case segment == "..":
			b, kept = b[:bytes.LastIndexByte(b[:len(b)-1], '/')+1], kept-1
		case omitted > 0 || kept == maxSegments || len(b)-len(dst)+len(segment) > maxPath || strings.IndexByte(segment, 0) >= 0:
			omitted++
		default:
			b, kept = append(append(b, segment...), '/'), kept+1
		}
	}
	return b
}

func appendCIDRPattern(dst []byte, pattern string) ([]byte, error) {
	p, err := netip.ParsePrefix(pattern)
	if addr, addrErr := netip.ParseAddr(pattern); addrErr == nil && addr.Zone() == "" {
		p, err = addr.Prefix(addr.BitLen())
	}
	if err != nil || p != p.Masked() {
		return dst, errCIDR
	}
	addr := p.Addr().Unmap()
	return appendBits(dst, addr, p.Bits()-(p.Addr().BitLen()-addr.BitLen())), nil
}

// appendBits appends the address's family and its first n bits.
func appendBits(dst []byte, addr netip.Addr, n int) []byte {
	bits, from, family := addr.As16(), 0, byte('6')
	if addr.Is4() {
		from, family = 96, '4'
	}
	dst = append(dst, family)
	for i := from; i < from+n; i++ {
		dst = append(dst, '0'+bits[i/8]>>(7-i%8)&1)
	}
	return dst
}
