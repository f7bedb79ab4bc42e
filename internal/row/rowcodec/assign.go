package rowcodec

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// maxComparisons bounds the work of pairing the changed elements of one list.
const maxComparisons = 1 << 20

const unclearElement = "an element has fields that the schema lacks, and it is unclear which new element they belong to; " +
	"change, add and remove elements in separate steps"

// Assign gives dst the fields of src. It changes nested messages in place, so that they keep their unknown fields, and
// Mutate finds the JSON that each was read from. dst may then share parts of src. Its refusal is a *PathError.
// It is for a src that was read from text, so it merges Anys too.
func Assign(dst, src protoreflect.Message) error { return assigner{anys: MergeAnys}.assign(dst, src) }

// assigner assigns messages that are inside depth Anys.
type assigner struct {
	anys  AnyMode
	depth int
}

func (a assigner) assign(dst, src protoreflect.Message) error {
	if unknown := src.GetUnknown(); len(unknown) > 0 {
		dst.SetUnknown(unknown)
	}
	if done, err := a.assignAny(dst, src); done {
		return err
	}
	for fd := range dst.Range {
		if !src.Has(fd) {
			dst.Clear(fd)
		}
	}
	for fd, v := range src.Range {
		var err error
		switch {
		case !dst.Has(fd) || fd.Message() == nil || fd.IsMap() && fd.MapValue().Message() == nil:
			dst.Set(fd, v)
		case fd.IsMap():
			err = a.assignMap(dst.Mutable(fd).Map(), v.Map())
		case fd.IsList():
			err = a.assignList(fd, dst.Mutable(fd).List(), v.List())
		default:
			err = a.assign(dst.Mutable(fd).Message(), v.Message())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a assigner) assignMap(dst, src protoreflect.Map) error {
	for k := range dst.Range {
		if !src.Has(k) {
			dst.Clear(k)
		}
	}
	for k, v := range src.Range {
		if err := a.assign(dst.Mutable(k).Message(), v.Message()); err != nil {
			return err
		}
	}
	return nil
}

// element is a message in a list.
type element struct {
	protoreflect.Message
	index  int
	fields protoreflect.Message // a normalized copy, without the unknown fields that assign keeps
	known  string               // its encoding
	pair   *element             // the same element in the other list, or nil
}

func (a assigner) elementsOf(list protoreflect.List) ([]*element, error) {
	elements := make([]*element, list.Len())
	discard := proto.UnmarshalOptions{DiscardUnknown: true, AllowPartial: true}
	insideAnys := proto.UnmarshalOptions{DiscardUnknown: a.anys == MergeAnys}
	for i := range elements {
		m := list.Get(i).Message()
		known := m.New().Interface()
		b, err := marshalStable(m.Interface())
		if err == nil {
			err = discard.Unmarshal(b, known)
		}
		if err == nil {
			normalize(known.ProtoReflect(), insideAnys, a.depth)
			b, err = marshalStable(known)
		}
		if err != nil {
			return nil, err
		}
		elements[i] = &element{Message: m, index: i, fields: known.ProtoReflect(), known: string(b)}
	}
	return elements, nil
}

func unpaired(elements []*element) []*element {
	return slices.DeleteFunc(slices.Clone(elements), func(e *element) bool { return e.pair != nil })
}

// assignList keeps each element of dst that clearly continues in src. The others are replaced, which Mutate refuses if that
// could misplace a JSON member.
func (a assigner) assignList(fd protoreflect.FieldDescriptor, dst, src protoreflect.List) error {
	old, err := a.elementsOf(dst)
	if err != nil {
		return err
	}
	wanted, err := a.elementsOf(src)
	if err != nil {
		return err
	}
	pairEqual(old, wanted)
	pairSimilar(unpaired(old), unpaired(wanted))
	if len(unpaired(wanted)) > 0 {
		for _, e := range unpaired(old) {
			if a.keepsUnknown(e.Message) {
				return &PathError{Path: string(fd.Name()), Why: unclearElement}
			}
		}
	}
	dst.Truncate(0)
	for _, e := range wanted {
		m := e.Message
		if e.pair != nil {
			m = e.pair.Message
			if err := a.assign(m, e.Message); err != nil {
				return err
			}
		}
		dst.Append(protoreflect.ValueOfMessage(m))
	}
	return nil
}

// keepsUnknown reports whether m has unknown fields that an assignment must keep.
func (a assigner) keepsUnknown(m protoreflect.Message) bool {
	types := protoregistry.GlobalTypes
	if a.anys == WholeAnys {
		types = nil
	}

	_, found := unknownField(m, types)
	return found
}

// pairEqual pairs the unchanged elements. If only some of several equal ones remain, it is unclear which.
func pairEqual(old, wanted []*element) {
	for i, e := range old {
		if len(old) == len(wanted) && e.known == wanted[i].known {
			e.pair, wanted[i].pair = wanted[i], e
		}
	}
	group := func(elements []*element) map[string][]*element {
		groups := map[string][]*element{}
		for _, e := range unpaired(elements) {
			groups[e.known] = append(groups[e.known], e)
		}
		return groups
	}
	after := group(wanted)
	for known, before := range group(old) {
		if len(after[known]) < len(before) {
			continue
		}
		for i, e := range before {
			e.pair, after[known][i].pair = after[known][i], e
		}
	}
}

// pairSimilar pairs changed elements that have kept their place, and are more like each other than like any other.
func pairSimilar(old, wanted []*element) {
	if len(old)*len(wanted) > maxComparisons {
		return
	}
	for _, e := range old {
		if w := mostSimilar(e, wanted); w != nil && w.index == e.index && mostSimilar(w, old) == e {
			e.pair, w.pair = w, e
		}
	}
}

// mostSimilar returns the candidate that has the most fields in common with e, or nil for a tie.
func mostSimilar(e *element, candidates []*element) (best *element) {
	most := -1
	for _, c := range candidates {
		common := 0
		for fd, v := range e.fields.Range {
			if v.Equal(c.fields.Get(fd)) {
				common++
			}
		}
		if common > most {
			best, most = c, common
		} else if common == most {
			best = nil
		}
	}
	return best
}
