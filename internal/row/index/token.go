package index

import (
	"bytes"
	"encoding/hex"

	"github.com/zeebo/blake3"

	"github.com/typedfold/fold/runtime/store"
)

// maxToken is the longest token that an entry holds unchanged. A longer one is hashed, since a value may exceed a store's
// key limit. Lookups compare whole tokens, so nothing is lost.
const maxToken = 4096

// shortToken replaces the token that is at b[from:] by its hash when it is long. No encoding writes a "#".
func shortToken(b []byte, from int) []byte {
	if len(b)-from <= maxToken {
		return b
	}
	sum := blake3.Sum256(b[from:])
	return hex.AppendEncode(append(b[:from], '#'), sum[:])
}

// Tuple converts dot-separated tokens to their form in an entry, in place unless one is long.
func Tuple(tokens []byte) []byte {
	store.Ordered(tokens)
	if len(tokens) <= maxToken {
		return tokens
	}
	var short []byte // of a copy, so that a caller's tokens can stay on its stack
	for i, token := range bytes.Split(append([]byte(nil), tokens...), []byte{0}) {
		if i > 0 {
			short = append(short, 0)
		}
		n := len(short)
		short = shortToken(append(short, token...), n)
	}
	return short
}
