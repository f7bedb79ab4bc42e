package server

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/sys/textin"
)

// IgnoredHeader is the response header that lists the query parameters and JSON fields that the server ignored.
const IgnoredHeader = "Nova-Ignored"

// inputNames are the names that change what some call does, and their likely short forms, as normalize returns them.
var inputNames = strings.Fields(`
	seqnum tailoffset timestamp previoustimestamp count bytes limit clamp wait follow before namespace
	batch records headers body bodytext bodybase64 value valuetext matchseqnum fencingtoken
	replicas memory retention maxage maxbytes maxrecords
	seq offset match matchseq fence fencetoken`)

var separators = strings.NewReplacer("_", "", "-", "", " ", "", "[]", "")

func normalize(name string) string { return separators.Replace(strings.ToLower(name)) }

// resembles reports whether name is one of the normalized names, or a typo of one.
func resembles(name string, names ...string) bool {
	if strings.HasPrefix(name, "_") { // by convention a cache buster or a comment
		return false
	}
	name = normalize(name)
	return slices.ContainsFunc(names, func(known string) bool {
		switch {
		case len(known) < 4:
			return name == known
		case len(known) < 10:
			return withinEdits(name, known, 1)
		}
		return withinEdits(name, known, 2)
	})
}

// withinEdits reports whether at most n insertions, deletions, substitutions and swaps turn a into b.
func withinEdits(a, b string, n int) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" || n == 0 {
		return len(a)+len(b) <= n
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1) || withinEdits(a[1:], b[1:], n-1) ||
		swapped && withinEdits(a[2:], b[2:], n-1)
}

// ignored collects the names that a request has and its call does not use. Most are harmless, such as a tracing parameter or
// a newer client's field. A misplaced or misspelled name of this API is an error, because the call would silently do something else.
type ignored []string

func (ig *ignored) add(name string) {
	const maxNames, maxLength = 16, 64 // proxies limit the size of response headers
	if name = url.QueryEscape(name[:min(len(name), maxLength)]); len(*ig) < maxNames && !slices.Contains(*ig, name) {
		*ig = append(*ig, name)
	}
}

func (ig ignored) String() string { return strings.Join(slices.Sorted(slices.Values(ig)), ", ") }

// query checks a raw query against the parameters of its route.
func (ig *ignored) query(raw string, known []string) error {
	mistaken := func(name string) bool {
		return resembles(name, inputNames...) || slices.Contains(known, "format") && resembles(name, "format")
	}
	values := map[string]string{}
	for pair := range strings.SplitSeq(raw, "&") {
		parsed, err := url.ParseQuery(pair)
		if err != nil { // URL.Query drops the pair
			for part := range strings.SplitSeq(pair, ";") {
				name, _, _ := strings.Cut(part, "=")
				if mistaken(name) {
					return fmt.Errorf("query: %w", err)
				}
				ig.add(name)
			}
		}
		for name, value := range parsed {
			switch first, repeated := values[name]; {
			case repeated && first != value[0]:
				return fmt.Errorf("query parameter %s has more than one value", name)
			case slices.Contains(known, name):
				values[name] = value[0]
			case mistaken(name):
				return fmt.Errorf("unknown query parameter %.64q looks misplaced or misspelled; this call takes %v", name, known)
			default:
				ig.add(name)
			}
		}
	}
	return nil
}

// field checks an unknown JSON field. Here "token" means the fencing token, whereas in a query it may be for a gateway.
func (ig *ignored) field(name string) error {
	if resembles(name, inputNames...) || resembles(name, "token") {
		return fmt.Errorf("unknown field %.64q looks misplaced or misspelled", name)
	}
	ig.add(name)
	return nil
}

// body checks the body of a call that takes none.
func (ig *ignored) body(b []byte) error {
	var fields map[string]json.RawMessage
	text, err := textin.Decode(b)
	if err != nil { // the names of its fields may still be readable
		text = b
	}
	if len(b) > 0 && json.Unmarshal(text, &fields) != nil {
		ig.add("body")
	}
	for name := range fields {
		if err := ig.field(name); err != nil {
			return fmt.Errorf("%w; this call takes no body", err)
		}
	}
	return nil
}

// message checks the fields of a message, which protojson has accepted.
func (ig *ignored) message(b []byte, d protoreflect.MessageDescriptor) error {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(b, &fields) // a Duration is a string, and has no fields
	for name, value := range fields {
		var err error
		switch f := cmp.Or(d.Fields().ByJSONName(name), d.Fields().ByTextName(name)); {
		case f == nil && d.Name() == "Record" && resembles(name, "seqnum", "timestamp"): // a record copied from a read
			ig.add(name)
		case f == nil && d.Name() == "Header" && resembles(name, "name", "key"):
			err = fmt.Errorf("unknown field %q; a header has a name and a value", name)
		case f == nil:
			err = ig.field(name)
		case f.Message() != nil && f.IsList():
			var items []json.RawMessage
			err = json.Unmarshal(value, &items)
			for i := 0; i < len(items) && err == nil; i++ {
				err = ig.message(items[i], f.Message())
			}
		case f.Message() != nil:
			err = ig.message(value, f.Message())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// unmarshalJSON decodes a Connect request. A codec can't reach the response, so the ignored names travel to reportIgnored
// in an unknown field of m.
func unmarshalJSON(b []byte, m proto.Message) error {
	if protojson.Unmarshal(b, m) == nil {
		return nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(b, m); err != nil {
		return err
	}
	var ig ignored
	err := ig.message(b, m.ProtoReflect().Descriptor())
	tag := protowire.AppendTag(nil, protowire.MaxValidNumber, protowire.BytesType)
	m.ProtoReflect().SetUnknown(protowire.AppendString(tag, ig.String()))
	return err
}

// reportIgnored sets IgnoredHeader for a message that unmarshalJSON decoded.
func reportIgnored(message any, request, response http.Header) {
	m, ok := message.(proto.Message)
	if !ok || !strings.Contains(request.Get("Content-Type"), "json") {
		return
	}
	b := m.ProtoReflect().GetUnknown()
	if number, _, n := protowire.ConsumeTag(b); number == protowire.MaxValidNumber {
		names, _ := protowire.ConsumeString(b[n:])
		response.Set(IgnoredHeader, names)
	}
}
