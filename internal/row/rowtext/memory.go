package rowtext

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/typedfold/fold/internal/sys/container"
)

// This file refuses YAML for which the process lacks the memory, since the kernel would kill it without a word.

// The memory that reading takes at its peak, in bytes. That includes the garbage, and the rows that the caller keeps.
const (
	memoryPerByte = 5
	// memoryPerMark is for a text that is read in short pieces, and memoryPerParsedMark for one piece.
	memoryPerMark       = 120
	memoryPerParsedMark = 700
	// smallNeed is too little to look up the limit for.
	smallNeed = 32 << 20
)

// countMarks counts the punctuation that can begin a value, also inside texts. A mark begins at most two nodes.
func countMarks(text string) (marks int) {
	for _, mark := range []string{",", ":", "?", "[", "{", "- ", "-\n"} {
		marks += strings.Count(text, mark)
	}
	return marks
}

// blockStart matches a line that begins a block of text, as "note: |-" does.
var blockStart = regexp.MustCompile(`(^|\s)[|>][-+0-9]*\s*(#.*)?\s*$`)

// countMarksOutsideTexts is slower than countMarks, and leaves out the marks that take no memory: those in quotes and
// in blocks of text, and the commas outside brackets. Where it misreads a text it counts too few, and so refuses less.
func countMarksOutsideTexts(text string) (marks int) {
	var quote byte
	depth, blockIndent := 0, math.MaxInt
	for line := range strings.Lines(text) {
		indent := len(line) - len(strings.TrimLeft(line, " -"))
		if indent > blockIndent || strings.TrimSpace(line) == "" {
			continue
		}
		blockIndent = math.MaxInt

		for i := 0; i < len(line); i++ {
			c := line[i]
			endsWord := i+1 == len(line) || line[i+1] <= ' '
			switch {
			case quote == '"' && c == '\\':
				i++
			case c == quote:
				quote = 0
			case quote != 0:
			case (c == '"' || c == '\'') && (i == 0 || strings.IndexByte(" \t[{,:'", line[i-1]) >= 0):
				quote = c
			case c == '[' || c == '{':
				depth, marks = depth+1, marks+1
			case c == ']' || c == '}':
				depth = max(depth-1, 0)
			case c == ',' && depth > 0, endsWord && strings.IndexByte(":?-", c) >= 0:
				marks++
			}
		}

		if quote == 0 && strings.ContainsAny(line, "|>") && blockStart.MatchString(line) {
			blockIndent = indent
		}
	}
	return marks
}

// density relates the entries of lists and mappings in what was parsed of a file to all of the file. Each entry takes a
// mark, but the marks inside texts take no memory.
type density struct {
	bytes, marks    int // of the file
	parsed, entries int
}

// add counts a piece. root may be nil.
func (d *density) add(bytes int, root *yaml.Node) {
	d.parsed += bytes
	if root == nil {
		return
	}
	eachNode(root, func(n *yaml.Node) {
		if n.Kind == yaml.MappingNode {
			d.entries += len(n.Content) / 2
		} else {
			d.entries += len(n.Content)
		}
	})
}

// checkFile returns a flaw if the rows of a file would not fit in memory, supposing that the rest is like the part that
// was parsed.
func (r *Reader) checkFile(d *density) *flaw {
	marks := min(uint64(d.marks), uint64(d.entries)*uint64(d.bytes)/uint64(max(d.parsed, 1)))
	return r.checkMemory(memoryPerByte*uint64(d.bytes)+memoryPerMark*marks, 0, "the file", "apply its rows in parts")
}

// checkPiece returns a flaw if a text is too large to parse at once, beside a number of nodes that are kept.
func (r *Reader) checkPiece(text string, line int32, kept int) *flaw {
	if strings.Count(text, "\n")+strings.Count(text, ",") > maxValues {
		return tooMany(line)
	}
	const advice = `begin each row on a line of its own with "- ", use JSON lines`
	check := func(marks int) *flaw {
		need := memoryPerByte*uint64(len(text)) + memoryPerParsedMark*uint64(marks+kept/2)
		return r.checkMemory(need, line, "the YAML that begins here", advice)
	}
	if check(countMarks(text)) == nil {
		return nil
	}
	return check(countMarksOutsideTexts(text))
}

func (r *Reader) checkMemory(need uint64, line int32, what, advice string) *flaw {
	if need > smallNeed && r.memory == 0 {
		r.memory = min(cmp.Or(container.Memory(), math.MaxUint64), max(container.Mappable(), 1))
	}
	if r.memory == 0 || need <= r.memory {
		return nil
	}
	const text = "reading %s takes about %d MiB of memory, and the process may use %d MiB; %s, or give it more memory"
	return &flaw{line: line, reason: fmt.Sprintf(text, what, need>>20, r.memory>>20, advice), limit: true}
}
