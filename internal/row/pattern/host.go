package pattern

import (
	"bytes"
	"errors"
	"net/netip"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

const hostAdvice = `write a name or an IP address without a port, "*." and a name, or "*"`

var errHost = errors.New("not a host pattern: " + hostAdvice)

// hostCharError is the error for a pattern with a character that no name can have.
type hostCharError rune

func (e hostCharError) Error() string {
	return "not a host pattern: a name can't contain " + strconv.QuoteRune(rune(e)) + "; " + hostAdvice
}

func (hostCharError) Is(target error) bool { return target == errHost }

// explainHost returns the error for an invalid pattern, which names its first bad character if it has one. It is for
// keys only: the field of an index may be a secret.
func explainHost(pattern string) error {
	name := strings.TrimPrefix(pattern, "*.")
	isBareIPv6 := strings.Count(name, ":") > 1 && !strings.Contains(name, "/")
	if strings.HasPrefix(name, "[") || isBareIPv6 {
		return errHost
	}
	for _, r := range name {
		isBadASCII := r < utf8.RuneSelf && r != '.' && inLabel[r] == 0
		if isBadASCII || unicode.IsSpace(r) {
			return hostCharError(r)
		}
	}
	return errHost
}

// CanonicalHost returns the one spelling of all host patterns that have the same token: in lower case and punycode, without
// a final dot, and an address as package netip prints it. It does not allocate if the pattern is canonical.
func CanonicalHost(pattern string) (string, error) {
	token, err := AppendHost(make([]byte, 0, maxHost+1), pattern)
	switch {
	case err != nil:
		return "", explainHost(pattern)
	case len(token) == 0:
		return "*", nil
	case token[0] == '[':
		return asString(token[1:len(token)-1], pattern), nil
	}
	text := make([]byte, 0, len("*.")+maxHost)
	if token[len(token)-1] == '.' {
		text = append(text, "*."...)
	}
	labels := token[:len(token)-1]
	for {
		dot := bytes.LastIndexByte(labels, '.')
		text = append(text, labels[dot+1:]...)
		if dot < 0 {
			return asString(text, pattern), nil
		}
		text, labels = append(text, '.'), labels[:dot]
	}
}

// AppendHostQuery appends the token of a request's host. That of an invalid host is empty, so only "*" matches it.
func AppendHostQuery(dst []byte, host string) []byte {
	dst, _ = appendNameOrAddress(dst, withoutPort(host))
	return dst
}

// AppendHost appends the token of a host pattern.
func AppendHost(dst []byte, pattern string) ([]byte, error) {
	if pattern == "*" {
		return dst, nil
	}
	name, wild := strings.CutPrefix(pattern, "*.")
	b, ok := appendNameOrAddress(dst, name)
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

// appendNameOrAddress appends the token of a host. If it is neither, it appends nothing and returns false.
func appendNameOrAddress(dst []byte, host string) ([]byte, bool) {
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

// appendName is appendNameOrAddress for a name in ASCII. Its last label is not a number, as that of an IPv4 address is.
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
