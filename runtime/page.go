package fold

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/runtime/store"
)

// Page makes a listing begin after the row that token names, or at its first row if token is "". When the loop over the listing ends,
// *next is the token of the last row that it got, or "" if no row follows that one. next may be nil.
//
// A token is safe in a URL, and works on every node. It never leads outside the listing. One that is damaged, or is from another
// prefix, index value or direction, fails the listing with ErrPageToken.
func Page(token string, next *string) ReadOption {
	return readOption(func(o *readOptions) { o.page = &page{token, next} })
}

type page struct {
	token string
	next  *string
}

// listing is the store keys with one prefix, in one direction.
//
// A token is a checksum and the rest of a key after that prefix, in base64. The checksum only catches mistakes. A forged token
// stays within the listing because the prefix is never taken from it.
type listing struct {
	prefix  []byte
	reverse bool
}

const tokenSumBytes = 4

func (l listing) checksum(key []byte) uint32 {
	head := binary.AppendUvarint(nil, uint64(len(l.prefix)))
	if l.reverse {
		head = append(head, 'r')
	}
	return uint32(xxhash.Sum64(append(head, key...)))
}

func (l listing) token(key []byte) string {
	return base64.RawURLEncoding.EncodeToString(append(binary.BigEndian.AppendUint32(nil, l.checksum(key)), key[len(l.prefix):]...))
}

// after narrows the bounds to the keys that follow a token.
func (l listing) after(token string, bounds *store.IterOptions) error {
	text, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil || len(text) < tokenSumBytes {
		return fmt.Errorf("%w: its %d characters don't have the form of one; pass it on unchanged, or begin again without it", ErrPageToken, len(token))
	}
	key := slices.Concat(l.prefix, text[tokenSumBytes:])
	if binary.BigEndian.Uint32(text) != l.checksum(key) {
		return fmt.Errorf("%w: it is damaged, or is from another prefix, index or direction; begin again without it", ErrPageToken)
	}
	if l.reverse && bytes.Compare(key, bounds.Upper) < 0 {
		bounds.Upper = key
	}
	if next := append(key, 0); !l.reverse && bytes.Compare(next, bounds.Lower) > 0 {
		bounds.Lower = next
	}
	return nil
}

// eachOfPage reads each row after the page's token into r and calls f, until that returns false. It then looks for one more row,
// so that the last page is known to be the last.
func (q *query) eachOfPage(r *reader, f func() bool) error {
	l, rest, next := listing{q.prefix, q.reverse}, *q, q.page.next
	if next == nil {
		next = new(string)
	}
	*next = q.page.token // in case no row is read
	if q.page.token != "" && q.err == nil {
		if err := l.after(q.page.token, &rest.bounds); err != nil {
			return fmt.Errorf("list table %s: %w", q.t.Name, err)
		}
	}
	var last []byte
	full, follows := false, false
	err := rest.scan(func(g store.Getter, it store.Iterator) (bool, error) {
		ok, err := q.loadAt(r, g, it)
		if err != nil || !ok {
			return true, err
		}
		if follows = full; follows {
			return false, nil
		}
		last = append(last[:0], it.Key()...)
		if full = !f(); full {
			r.keysOnly = true
		}
		return true, nil
	})
	switch {
	case err == nil && !follows:
		*next = ""
	case last != nil:
		*next = l.token(last)
	}
	return err
}
