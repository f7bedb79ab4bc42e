package rowtext

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/testkit"
)

// A shape stores a sequence of words in a field of T.
type shape struct {
	field string
	add   func(m protoreflect.Message, fd protoreflect.FieldDescriptor, words []string)
}

// padding makes a message long enough to be compared by its fields.
var padding = strings.Repeat("x", 2*shortChange)

var shapes = []shape{
	{"node_id", func(m protoreflect.Message, fd protoreflect.FieldDescriptor, words []string) {
		m.Set(fd, protoreflect.ValueOfString(strings.Join(words, "\n")))
	}},
	{"tags", func(m protoreflect.Message, fd protoreflect.FieldDescriptor, words []string) {
		for _, word := range words {
			m.Mutable(fd).List().Append(protoreflect.ValueOfString(word))
		}
	}},
	{"more", func(m protoreflect.Message, fd protoreflect.FieldDescriptor, words []string) {
		fields := fd.Message().Fields()
		for _, word := range words {
			element := m.Mutable(fd).List().AppendMutable().Message()
			element.Set(fields.ByName("id"), protoreflect.ValueOfString(word))
			if isLong := word[len(word)-1]%2 == 0; isLong {
				element.Set(fields.ByName("node_id"), protoreflect.ValueOfString(padding))
			}
		}
	}},
}

func (s shape) row(table Table, words []string) proto.Message {
	m := table.Type.New()
	s.add(m, m.Descriptor().Fields().ByName(protoreflect.Name(s.field)), words)
	return m.Interface()
}

var (
	printedElement = regexp.MustCompile(`^([-+]) \[(\d+)\] (?:\{"id":")?(w\d+)`)
	printedEdit    = regexp.MustCompile(`^(~) more\[(\d+)\]\.id: (w\d+) -> (w\d+)$`)
)

// applyPrinted applies the text of a change to old, as a reader would.
func applyPrinted(old []string, printed string) ([]string, error) {
	summary, rest, _ := strings.Cut(printed, "\n")
	words := slices.Clone(old)
	removed := 0
	edited := 0
	for line := range strings.SplitSeq(rest, "\n") {
		parts := printedElement.FindStringSubmatch(line)
		if parts == nil {
			parts = printedEdit.FindStringSubmatch(line)
		}
		if parts == nil {
			return nil, fmt.Errorf("can't read the line %q", line)
		}
		position, _ := strconv.Atoi(parts[2])
		at := position - 1
		word := parts[3]

		switch sign := parts[1]; {
		case sign == "-" && old[at] == word:
			words = slices.Delete(words, at-removed, at-removed+1)
			removed++
		case sign == "+":
			words = slices.Insert(words, at, word)
		case sign == "~" && words[at] == word:
			words[at] = parts[4]
			edited++
		default:
			return nil, fmt.Errorf("the line %q names another element than the one at its position", line)
		}
	}

	if want := fmt.Sprintf(": %d unchanged", len(old)-removed-edited); !strings.HasSuffix(summary, want) {
		return nil, fmt.Errorf("the summary is %q, want %q", summary, want)
	}
	return words, nil
}

// randomChange returns a sequence of words, and the same after some insertions, removals, replacements and moves.
func randomChange(random *rand.Rand) (old, next []string) {
	vocabulary := []int{2, 5, 300, 1 << 20}[random.IntN(4)]
	word := func() string { return fmt.Sprint("w", random.IntN(vocabulary)) }
	size := []int{10, 10, 10, 400}[random.IntN(4)]
	for range 20 + random.IntN(size) {
		old = append(old, word())
	}

	next = slices.Clone(old)
	for range 1 + random.IntN(size) {
		at := random.IntN(len(next))
		switch random.IntN(4) {
		case 0:
			next = slices.Insert(next, at, word())
		case 1:
			if len(next) > 2 {
				next = slices.Delete(next, at, at+1)
			}
		case 2:
			next[at] = word()
		case 3:
			block := slices.Clone(next[at:min(at+1+random.IntN(5), len(next))])
			next = slices.Delete(next, at, at+len(block))
			next = slices.Insert(next, random.IntN(len(next)+1), block...)
		}
	}
	return old, next
}

// Plans and fold log both print Change.Text.
func TestThePrintedDifferenceTurnsTheOldValueIntoTheNew(t *testing.T) {
	table := newTables(t)["T"]
	for seed := range testkit.Seeds(t, 1000) {
		old, next := randomChange(rand.New(rand.NewPCG(seed, 0)))
		if slices.Equal(old, next) {
			continue
		}

		for _, s := range shapes {
			changes := Diff(s.row(table, old), s.row(table, next), nil)
			if len(changes) != 1 {
				t.Fatalf("%s from %v to %v: got %d changes, want one", s.field, old, next, len(changes))
			}
			printed := changes[0].Text("")
			if got, err := applyPrinted(old, printed); err != nil || !slices.Equal(got, next) {
				t.Fatalf("applying\n%s\nto %v\ngives %v and the error %v, want\n%v", printed, old, got, err, next)
			}
		}
	}
}

func TestALargeChangePrintsOnlyWhatDiffers(t *testing.T) {
	var unique, blocks []element
	for i := range 5000 {
		e := element{text: strconv.Itoa(i)}
		unique = append(unique, e)
		blocks = append(blocks, e, element{text: "allow"}, element{text: "}"})
	}
	withoutEveryTenth := func(all []element) (rest []element) {
		for chunk := range slices.Chunk(all, 10) {
			rest = append(rest, chunk[1:]...)
		}
		return rest
	}
	same := slices.Repeat([]element{{text: "same"}}, 5000)

	for name, c := range map[string]struct {
		old, next []element
		want      int
	}{
		"scattered removals":            {unique, withoutEveryTenth(unique), 500},
		"a moved range":                 {unique, slices.Concat(unique[300:], unique[:300]), 600},
		"additions to a repeating text": {withoutEveryTenth(blocks), blocks, 1500},
		"a move across equal elements":  {slices.Concat(unique[:1], same), slices.Concat(same, unique[:1]), 2},
		"nothing in common":             {unique, same, 10000},
	} {
		if got := editCount(findHunks(c.old, c.next)); got != c.want {
			t.Errorf("%s: got %d removals and additions, want %d", name, got, c.want)
		}
	}
}
