package rowtext

import (
	"fmt"
	"strings"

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

// checkYAML returns a flaw if the rows of a text would not fit in memory.
func (r *Reader) checkYAML(text string) *flaw {
	need := memoryPerByte*uint64(len(text)) + memoryPerMark*uint64(countMarks(text))
	return r.checkMemory(need, 0, "the file", "apply its rows in parts")
}

// checkPiece returns a flaw if a text is too large to parse at once, beside a number of nodes that are kept.
func (r *Reader) checkPiece(text string, line int32, kept int) *flaw {
	if strings.Count(text, "\n")+strings.Count(text, ",") > maxValues {
		return tooMany(line)
	}
	const advice = `begin each row on a line of its own with "- ", use JSON lines`
	need := memoryPerByte*uint64(len(text)) + memoryPerParsedMark*uint64(countMarks(text)+kept/2)
	return r.checkMemory(need, line, "the YAML that begins here", advice)
}

func (r *Reader) checkMemory(need uint64, line int32, what, advice string) *flaw {
	if need > smallNeed && r.memory == 0 {
		r.memory = container.Memory()
	}
	if r.memory == 0 || need <= r.memory {
		return nil
	}
	const text = "reading %s takes about %d MiB of memory, and the process may use %d MiB; %s, or give it more memory"
	return &flaw{line: line, reason: fmt.Sprintf(text, what, need>>20, r.memory>>20, advice), limit: true}
}
