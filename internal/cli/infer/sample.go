package infer

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime/kv"
)

// DefaultSample is the default size of a Sample.
const DefaultSample = 10_000

const (
	minSampleBytes = 16 << 20
	rareExamples   = 3       // entries kept for each trait
	maxBranches    = 64      // tokens or names that count as traits at one place
	maxTraits      = 1 << 18 // bounds the memory for traits
)

// Entry is a key and its value.
type Entry struct {
	Key     string
	Value   []byte
	Deleted bool
}

// Sample selects entries in bounded memory. It keeps those with the lowest hashes of their keys, and the first few with
// each trait, such as a token or a JSON name. So one odd entry in a million is usually included.
type Sample struct {
	read         int
	common, rare shelf
	limit        uint64 // of the hashes in common
	seen         map[uint64]int
	branches     map[uint64]int
	novel        bool // the current entry has a rare trait
	decoder      jsontext.Decoder
}

// shelf holds entries up to a number and a size.
type shelf struct {
	values               map[string][]byte
	bytes, max, maxBytes int
}

func (s *shelf) put(e Entry) {
	s.values[strings.Clone(e.Key)] = bytes.Clone(e.Value)
	s.bytes += len(e.Key) + len(e.Value)
}

func (s *shelf) remove(key string) bool {
	value, ok := s.values[key]
	if ok {
		s.bytes -= len(key) + len(value)
		delete(s.values, key)
	}
	return ok
}

func (s *shelf) overfull() bool { return len(s.values) > s.max || s.bytes > s.maxBytes }

// NewSample returns a sample of up to size keys, and as many with rare traits. Each part holds up to 1 KiB per key on
// average, and at least 16 MiB.
func NewSample(size int) *Sample {
	newShelf := func() shelf {
		return shelf{values: map[string][]byte{}, max: size, maxBytes: max(minSampleBytes, min(size, math.MaxInt>>10)<<10)}
	}
	return &Sample{common: newShelf(), rare: newShelf(), limit: math.MaxUint64, seen: map[uint64]int{}, branches: map[uint64]int{}}
}

// Add offers an entry, which replaces an earlier one with its key. It does not retain e.
func (s *Sample) Add(e Entry) {
	wasRare := s.rare.remove(e.Key)
	if s.common.remove(e.Key) || wasRare {
		s.read--
	}
	if e.Deleted || kv.Reserved(e.Key) {
		return
	}
	s.read++
	if !s.rare.overfull() && (s.isRare(e) || wasRare) {
		s.rare.put(e)
	} else if xxhash.Sum64String(e.Key) <= s.limit {
		s.common.put(e)
	}
	for s.common.overfull() && s.limit > 16 {
		s.limit -= s.limit / 16
		for key := range s.common.values {
			if xxhash.Sum64String(key) > s.limit {
				s.common.remove(key)
			}
		}
	}
}

// entries returns the sample, sorted by key.
func (s *Sample) entries() (entries []Entry) {
	all := maps.Clone(s.common.values)
	maps.Copy(all, s.rare.values)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		entries = append(entries, Entry{Key: key, Value: all[key]})
	}
	return entries
}

func mix(a, b uint64) uint64 { return (a ^ a>>29 ^ b*0xff51afd7ed558ccd) * 0x9e3779b97f4a7c15 }

// trait counts one alternative at a place, and returns its identity. Alternatives past maxBranches share one.
func (s *Sample) trait(place, alternative uint64) uint64 {
	id := mix(place, alternative)
	n := s.seen[id]
	if n == 0 {
		if s.branches[place] == maxBranches || len(s.seen) >= maxTraits {
			return mix(place, math.MaxUint64)
		}
		s.branches[place]++
	}
	if n < rareExamples {
		s.seen[id], s.novel = n+1, true
	}
	return id
}

func (s *Sample) isRare(e Entry) bool {
	s.novel = false
	// Keys of one family have the same depth and first word.
	family, i := s.trait(1, uint64(strings.Count(e.Key, "."))), uint64(0)
	for token := range strings.SplitSeq(e.Key, ".") {
		i++
		form := formOf(token)
		place := s.trait(mix(family, i), form)
		if form&hasDigit == 0 {
			place = s.trait(place, xxhash.Sum64String(token))
		}
		if i == 1 {
			family = place
		}
	}
	if text := rowcodec.TrimJSON(e.Value); len(text) > 0 && (text[0] == '{' || text[0] == '[') {
		s.jsonTraits(family, text)
	} else {
		s.trait(mix(family, 0), formOf(rowcodec.AsString(text)))
	}
	return s.novel
}

// Bits of a form.
const (
	hasDigit = 1 << iota
	hasDot
	hasWord
	hasOther
	leadingZero
	long
)

// formOf summarizes the properties of a token or scalar that decide its type.
func formOf(text string) (form uint64) {
	for i := range len(text) {
		switch c := text[i]; {
		case c >= '0' && c <= '9':
			form |= hasDigit
		case c == '.':
			form |= hasDot
		case c|0x20 >= 'a' && c|0x20 <= 'z', c == '-', c == '_', c == '/', c == '=':
			form |= hasWord
		default:
			form |= hasOther
		}
	}
	if form == hasDigit && len(text) > 1 && text[0] == '0' {
		form |= leadingZero
	}
	if form == hasDigit && len(text) > 15 {
		form |= long
	}
	return form
}

// jsonTraits counts the names and types in a text. It builds no tree, which would take ten times as long.
func (s *Sample) jsonTraits(place uint64, text []byte) {
	d := &s.decoder
	resetDecoder(d, text)
	parents := append(make([]uint64, 0, 16), place)
	for {
		var scalar jsontext.Value
		var err error
		kind := d.PeekKind()
		if kind == '"' || kind == '0' {
			scalar, err = d.ReadValue()
		} else {
			_, err = d.ReadToken()
		}
		if err != nil {
			if !errors.Is(err, io.EOF) { // invalid JSON, with one trait for each depth
				s.trait(mix(parents[0], '}'), uint64(len(parents)))
			}
			return
		}

		form := uint64(kind) << 8
		switch kind {
		case '}', ']':
			place, parents = parents[len(parents)-1], parents[:len(parents)-1]
			continue
		case '{', '[':
			parents = append(parents, place)
		case '0':
			form = formOf(rowcodec.AsString(scalar))
		case '"':
			parent, tokens := d.StackIndex(d.StackDepth())
			if isName := parent == '{' && tokens%2 == 1; isName {
				place = s.trait(mix(parents[len(parents)-1], '{'), xxhash.Sum64(scalar))
				continue
			}
			if bytes.HasSuffix(scalar, []byte(`Z"`)) { // perhaps a time
				form++
			}
		}
		s.trait(mix(place, ':'), form|uint64(len(parents))<<16)
	}
}
