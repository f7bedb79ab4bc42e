// Package pattern defines host, path and CIDR patterns: which are valid, their canonical text, and their tokens.
//
// A pattern matches what is looked up if its token is a prefix of that one's token, and a longer token is more specific.
// The tokens of patterns are stored, and have no control characters.
//
//	host        a.example.com  "com.example.a$"    *.example.com  "com.example."    *  ""    ::1  "[::1$"
//	path        /api/v1        "/api/v1/"          /              "/"
//	exact path  =/api          "/api/./"           =/api/         "/api//"
//	CIDR        10.0.0.0/8     "400001010"         ::/0           "6"
//
// Errors never quote the pattern, since it is part of a row.
package pattern

import (
	"errors"
	"net/netip"
	"strings"
)

// Limits of patterns. They also bound the work for a lookup.
const (
	maxHost      = 253
	maxLabel     = 63
	maxHostInput = 4 * (maxHost + 1) // in UTF-8

	// MaxPath is the most bytes in the path of a pattern.
	MaxPath = 1024
	// MaxSegments is the most segments in it.
	MaxSegments = 32
	// MaxToken is the length of the longest token.
	MaxToken = MaxPath + len("/") + len(endWithoutSlash)
)

// asString returns b as a string. It does not allocate if that equals known.
func asString(b []byte, known string) string {
	if string(b) == known {
		return known
	}
	return string(b)
}

var errCIDR = errors.New(`not an IP range: write an address, or one with a length and no bits set after it, such as "10.0.0.0/8"`)

// AppendAddrQuery appends the token of a request's address. No pattern matches that of the zero Addr.
func AppendAddrQuery(dst []byte, addr netip.Addr) []byte {
	if addr = addr.Unmap(); addr.IsValid() {
		return appendBits(dst, addr, addr.BitLen())
	}
	return dst
}

// AppendCIDR appends the token of an IP range.
func AppendCIDR(dst []byte, pattern string) ([]byte, error) {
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

// MappedRangeWarning describes a range for which IsWholeMappedRange is true, and MappedRangeHint says what to do.
const (
	MappedRangeWarning = "the range ::ffff:0:0/96 matches every IPv4 address"
	MappedRangeHint    = "leave it out, or write 0.0.0.0/0 if you mean all of IPv4"
)

// IsWholeMappedRange reports whether a pattern is ::ffff:0:0/96 in any notation. Lists of special IPv6 addresses often
// have that range, and its token is that of 0.0.0.0/0.
func IsWholeMappedRange(pattern string) bool {
	if !strings.HasSuffix(pattern, "/96") {
		return false
	}
	p, err := netip.ParsePrefix(pattern)
	return err == nil && p.Addr().Unmap() == netip.IPv4Unspecified()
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
