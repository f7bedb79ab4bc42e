package secret

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	// minPart is the length in bytes from which a part of a secret is hidden. Parsers often quote a line or a prefix.
	minPart = 8
	// minInWord is the length from which a whole secret is hidden inside a longer word or number.
	minInWord = 4
)

// Scrub returns err with the text that ScrubText makes of it, or err itself if that changes nothing. errors.Is and
// errors.As find the original errors, whose text is unchanged.
func Scrub(err error, rows ...proto.Message) error {
	if err == nil {
		return nil
	}
	text := fmt.Sprint(err) // survives an Error method that panics
	if clean := ScrubText(text, rows...); clean != text {
		return WithText(err, clean)
	}
	return err
}

// WithText returns an error that wraps err and has another text.
func WithText(err error, text string) error { return &scrubbed{text: text, err: err} }

type scrubbed struct {
	text string
	err  error
}

func (e *scrubbed) Error() string { return e.text }
func (e *scrubbed) Unwrap() error { return e.err }

// ScrubText replaces the secrets of the rows in text with Placeholder. It finds them as fmt, JSON, prototext, base64 and
// URLs write them, and also their parts of eight bytes or more. Rows may be nil.
func ScrubText(text string, rows ...proto.Message) string {
	s := scrubber{text: text}
	for _, row := range rows {
		if row == nil || !row.ProtoReflect().IsValid() {
			continue
		}
		eachValue(row.ProtoReflect(), false, func(fd protoreflect.FieldDescriptor, v protoreflect.Value) {
			s.prepare()
			for _, form := range s.renderings(fd, v) {
				s.hide(form)
			}
		})
	}
	return s.String()
}

// pemLabel matches the lines around a PEM block. They are no secret, and errors about keys name them.
var pemLabel = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)

// byteList matches minPart bytes of a []byte as fmt prints it in decimal or hexadecimal.
var byteList = regexp.MustCompile(`[0-9 ]{8}|[0-9a-fA-F]{8}|[0-9a-f] [0-9a-f]{2} [0-9a-f]{2}|[0-9a-f]{2} [0-9a-f]{2} [0-9a-f]|, 0x`)

// renderings returns the usual ways to print a scalar. It leaves out the costly ones of which the text shows no sign, since
// one error may be compared with thousands of rows.
func (s *scrubber) renderings(fd protoreflect.FieldDescriptor, v protoreflect.Value) []string {
	var b []byte
	switch fd.Kind() {
	case protoreflect.StringKind:
		b = []byte(v.String())
	case protoreflect.BytesKind:
		b = v.Bytes()
	case protoreflect.EnumKind:
		if named := fd.Enum().Values().ByNumber(v.Enum()); named != nil {
			return []string{v.String(), string(named.Name())}
		}
		return []string{v.String()}
	default:
		return []string{v.String()}
	}
	text := pemLabel.ReplaceAllString(string(b), "")
	forms := []string{text, strings.TrimSpace(text), base64.StdEncoding.EncodeToString(b), base64.RawURLEncoding.EncodeToString(b)}
	if s.hasURLEscapes {
		forms = append(forms, url.QueryEscape(text), url.PathEscape(text))
	}
	if s.hasBackslashes {
		asJSON, _ := json.Marshal(text) // a string always encodes
		forms = append(forms,
			between(fmt.Sprintf("%q", text), `"`, `"`),
			between(fmt.Sprintf("%+q", text), `"`, `"`),
			between(string(asJSON), `"`, `"`),
			between(prototext.Format(wrapperspb.Bytes([]byte(text))), `"`, `"`),
		)
	}
	if s.hasByteLists || len(b) < minPart {
		forms = append(forms,
			between(fmt.Sprint(b), "[", "]"),
			between(fmt.Sprintf("%#v", b), "{", "}"),
			fmt.Sprintf("%x", b), fmt.Sprintf("%X", b), fmt.Sprintf("% x", b),
		)
	}
	return slices.Compact(forms)
}

// between returns what s has between the first left and the last right.
func between(s, left, right string) string {
	_, s, _ = strings.Cut(s, left)
	return s[:max(strings.LastIndex(s, right), 0)]
}

// scrubber marks the bytes of a text that are to be hidden.
type scrubber struct {
	text   string
	hidden []bool           // by byte; nil until there is a secret
	parts  map[string][]int // the offsets of each run of minPart bytes that is not hidden yet
	// maybe is true at the filterIndex of each part. It spares most lookups in parts.
	maybe []bool

	hasURLEscapes, hasBackslashes, hasByteLists bool
}

const filterBits = 14

// filterIndex hashes the minPart bytes of part.
func filterIndex(part string) uint64 {
	const goldenRatio = 0x9e3779b97f4a7c15
	return binary.LittleEndian.Uint64([]byte(part)) * goldenRatio >> (64 - filterBits)
}

// prepare indexes the text, unless that is done.
func (s *scrubber) prepare() {
	if s.hidden != nil {
		return
	}
	s.hidden, s.parts, s.maybe = make([]bool, len(s.text)), map[string][]int{}, make([]bool, 1<<filterBits)
	for i := 0; i+minPart <= len(s.text); i++ {
		part := s.text[i : i+minPart]
		s.parts[part] = append(s.parts[part], i)
		s.maybe[filterIndex(part)] = true
	}
	s.hasURLEscapes = strings.ContainsAny(s.text, "%+")
	s.hasBackslashes = strings.Contains(s.text, `\`)
	s.hasByteLists = byteList.MatchString(s.text)
}

func (s *scrubber) hide(form string) {
	if len(form) < minPart {
		s.hideShort(form)
	}
	for i := 0; i+minPart <= len(form); i++ {
		part := form[i : i+minPart]
		if !s.maybe[filterIndex(part)] {
			continue
		}
		for _, at := range s.parts[part] {
			s.mark(at, minPart)
			delete(s.parts, part)
		}
	}
}

func (s *scrubber) hideShort(form string) {
	if strings.TrimSpace(form) == "" {
		return
	}
	for at := range len(s.text) {
		if !strings.HasPrefix(s.text[at:], form) {
			continue
		}
		if len(form) >= minInWord || !s.inWord(at-1) && !s.inWord(at+len(form)) {
			s.mark(at, len(form))
		}
	}
}

// inWord reports whether the text has a letter or a digit at i.
func (s *scrubber) inWord(i int) bool {
	if i < 0 || i >= len(s.text) {
		return false
	}
	c := s.text[i]
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

func (s *scrubber) mark(at, n int) {
	for i := range n {
		s.hidden[at+i] = true
	}
}

// String returns the text with one Placeholder for each run of marked bytes.
func (s *scrubber) String() string {
	if s.hidden == nil {
		return s.text
	}
	var b strings.Builder
	for i, hidden := range s.hidden {
		if !hidden {
			b.WriteByte(s.text[i])
		} else if i == 0 || !s.hidden[i-1] {
			b.WriteString(Placeholder)
		}
	}
	return b.String()
}
