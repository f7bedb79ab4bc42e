package rowcache

import "encoding/binary"

const (
	// dictBytes is the most that a dictionary holds. Its offsets fit in 16 bits.
	dictBytes = 16 << 10
	dictBits  = 13
	// minMatch is the shortest match that saves more than its offset and two lengths take.
	minMatch = 6
)

// dict compresses a row by references to a sample of other rows. It is immutable.
//
// The format is a sequence of [uvarint length][literal bytes], each but the last followed by [uvarint length][16-bit offset].
type dict struct {
	sample []byte
	first  [1 << dictBits]uint16 // the first offset in sample of each hash
}

// hashMatch hashes the first minMatch bytes of b, which has at least 8.
func hashMatch(b []byte) uint64 {
	return binary.LittleEndian.Uint64(b) << (64 - 8*minMatch) * 0x9E3779B97F4A7C15 >> (64 - dictBits)
}

func newDict(sample []byte) *dict {
	d := &dict{sample: sample}
	for at := len(sample) - 8; at >= 0; at-- {
		d.first[hashMatch(sample[at:])] = uint16(at)
	}
	return d
}

// compress appends the compressed form of src to dst.
func (d *dict) compress(dst, src []byte) []byte {
	literal := 0 // where the pending literal begins
	for at := 0; at+8 <= len(src); {
		from, n := int(d.first[hashMatch(src[at:])]), 0
		for at+n < len(src) && from+n < len(d.sample) && src[at+n] == d.sample[from+n] {
			n++
		}
		if n < minMatch {
			at += 1 + (at-literal)/64 // hurries through what does not compress
			continue
		}
		for at > literal && from > 0 && src[at-1] == d.sample[from-1] {
			at, from, n = at-1, from-1, n+1
		}
		dst = append(binary.AppendUvarint(dst, uint64(at-literal)), src[literal:at]...)
		dst = binary.LittleEndian.AppendUint16(binary.AppendUvarint(dst, uint64(n)), uint16(from))
		at += n
		literal = at
	}
	return append(binary.AppendUvarint(dst, uint64(len(src)-literal)), src[literal:]...)
}

// expand appends the original of src, which d has compressed, to dst.
func (d *dict) expand(dst, src []byte) []byte {
	for {
		n, size := binary.Uvarint(src)
		if dst, src = append(dst, src[size:][:n]...), src[size:][n:]; len(src) == 0 {
			return dst
		}
		n, size = binary.Uvarint(src)
		dst, src = append(dst, d.sample[binary.LittleEndian.Uint16(src[size:]):][:n]...), src[size+2:]
	}
}
