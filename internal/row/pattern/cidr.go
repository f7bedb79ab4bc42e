package pattern

import (
	"errors"
	"net/netip"
)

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
