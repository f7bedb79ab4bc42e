package keyenc

import "github.com/typedfold/fold/internal/sys/casefold"

// AppendFoldedESC is AppendESC for the case-folded form of s. For ASCII, it allocates only to grow dst.
func AppendFoldedESC(dst []byte, s string) []byte {
	if s == "" || !casefold.IsASCII(s) {
		return AppendESC(dst, casefold.String(s))
	}
	for i := range len(s) {
		if c := casefold.Byte(s[i]); escSelf[c] {
			dst = append(dst, c)
		} else {
			dst = appendEscaped(dst, c)
		}
	}
	return dst
}

// AppendFoldedHex is AppendHex for the case-folded form of s. For ASCII, it allocates only to grow dst.
func AppendFoldedHex(dst []byte, s string) []byte {
	if s == "" || !casefold.IsASCII(s) {
		return AppendHex(dst, casefold.String(s))
	}
	for i := range len(s) {
		c := casefold.Byte(s[i])
		dst = append(dst, upperHex[c>>4], upperHex[c&15])
	}
	return dst
}
