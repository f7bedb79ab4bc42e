package models

import (
	"cmp"

	"github.com/typedfold/fold/internal/proof/modelcheck"
	"github.com/typedfold/fold/runtime/protocol"
)

// In the row-file model a writer commits versions of one row, a keeper copies them to the file or builds it again, and a reader reads
// the file, for the store or for a snapshot. Commit n writes version n.
//
// In row-file-groups the row is a group of index entries. The queue says only that it has changed, and the keeper fetches it from
// the store, which may be further on by then.

const (
	fileExact   = "a read of the file returns a version that the store had during the read, or the snapshot's"
	fileAnswers = "the file answers with the last version"
	fileLast    = 3
	noSnapshot  = 99
)

type rowFileState struct {
	stored, written, committed uint8
	queued                     uint8 // the version in the queue, or 0
	following, exists          bool
	row, done                  uint8 // of the file
	taken, takenLast, fetched  uint8 // the keeper's
	writer, keeper, reader     uint8 // steps
	read                       struct{ least, asOf, done, written, row uint8 }
	answer                     uint8
	wrong                      bool
}

// rowFileWorld has the order of steps, which mutations change.
type rowFileWorld struct {
	name                            string
	writer, keeper, builder, reader []string
	mayRead                         func(written, done, asOf uint64) bool
}

func newRowFileWorld() rowFileWorld {
	return rowFileWorld{
		name: "row-file", writer: []string{"begin", "write", "queue"}, keeper: []string{"take", "link", "end"},
		builder: []string{"follow", "scan", "take", "link", "end"}, reader: []string{"count", "read", "check", "answer"},
		mayRead: func(written, done, asOf uint64) bool { return protocol.MayCache(written, min(done, asOf)) },
	}
}

func newGroupsWorld() rowFileWorld {
	w := newRowFileWorld()
	w.name = "row-file-groups"
	w.keeper, w.builder = []string{"take", "fetch", "link", "end"}, []string{"follow", "scan", "take", "fetch", "link", "end"}
	return w
}

func (w rowFileWorld) next(was rowFileState, actor string) (rowFileState, bool) {
	s := was
	step := func(at *uint8, steps []string) string {
		name := steps[*at]
		*at = (*at + 1) % uint8(len(steps))
		return name
	}
	switch {
	case actor == "writer" && (s.writer > 0 || s.stored < fileLast):
		s.write(step(&s.writer, w.writer))
	case actor == "keeper" && s.exists:
		s.keep(step(&s.keeper, w.keeper))
	case actor == "keeper":
		s.keep(step(&s.keeper, w.builder))
	case actor == "drop" && s.keeper == 0 && s.reader == 0: // a reader's lock keeps the file
		s.exists, s.following, s.queued = false, false, 0
	case actor == "snapshot" && s.reader == 0:
		s.read.asOf, s.read.least = s.committed, s.stored
	case actor == "reader" && s.exists:
		s.get(step(&s.reader, w.reader), w.mayRead)
	}
	return s, s != was
}

func (s *rowFileState) write(step string) {
	switch step {
	case "begin":
		s.written++
	case "write":
		s.stored++
	case "queue":
		s.committed++
		if s.following {
			s.queued = s.committed
		}
	}
}

func (s *rowFileState) keep(step string) {
	switch step {
	case "follow":
		s.following = true
	case "scan":
		s.row = s.stored
	case "take":
		s.taken, s.takenLast, s.queued = s.queued, s.committed, 0
	case "fetch":
		s.fetched = s.stored
	case "link":
		if s.taken != 0 {
			s.row = cmp.Or(s.fetched, s.taken)
		}
		s.fetched = 0
	case "end":
		s.done, s.exists = s.takenLast, s.exists || s.keeper == 0
	}
}

func (s *rowFileState) get(step string, mayRead func(written, done, asOf uint64) bool) {
	r := &s.read
	if s.reader == 1 && r.asOf == noSnapshot {
		r.least = s.stored
	}
	switch step {
	case "count":
		r.done = s.done
	case "read":
		r.row = s.row
	case "check":
		r.written = s.written
	case "answer":
		if mayRead(uint64(r.written), uint64(r.done), uint64(r.asOf)) {
			s.answer, s.wrong = r.row, r.row < r.least || r.row > s.stored || r.asOf != noSnapshot && r.row != r.least
		}
		r.least, r.asOf, r.done, r.written, r.row = 0, noSnapshot, 0, 0, 0
	}
}

func (w rowFileWorld) model() modelcheck.Model[rowFileState, string] {
	var first rowFileState
	first.read.asOf = noSnapshot
	return modelcheck.Model[rowFileState, string]{
		Name: w.name, Init: []rowFileState{first}, Next: w.next,
		Actions: func(_ rowFileState, out []string) []string {
			return append(out, "writer", "keeper", "drop", "snapshot", "reader")
		},
		Encode: func(s rowFileState, out []byte) []byte {
			for _, b := range []bool{s.following, s.exists, s.wrong, s.answer == fileLast} {
				out = append(out, 0)
				if b {
					out[len(out)-1] = 1
				}
			}
			r := s.read
			return append(out, s.stored, s.written, s.committed, s.queued, s.row, s.done, s.taken, s.takenLast, s.fetched, s.writer, s.keeper, s.reader,
				r.least, r.asOf, r.done, r.written, r.row)
		},
		Properties: []modelcheck.Property[rowFileState]{
			modelcheck.Always(fileExact, func(s rowFileState) bool { return !s.wrong }),
			modelcheck.Sometimes(fileAnswers, func(s rowFileState) bool { return s.answer == fileLast }),
		},
	}
}

func rowFileModels() []modelcheck.Case {
	return []modelcheck.Case{
		modelcheck.CaseOf(newRowFileWorld().model(), modelcheck.Options{}),
		modelcheck.CaseOf(newGroupsWorld().model(), modelcheck.Options{}),
	}
}

func rowFileMutations() (all []modelcheck.Mutation) {
	add := func(name, property string, mutate func(*rowFileWorld)) {
		w := newRowFileWorld()
		mutate(&w)
		all = append(all, modelcheck.MutationOf("row-file/"+name, w.model(), modelcheck.Options{}, property, 27))
	}
	rule := func(name, property string, mayRead func(written, done, asOf uint64) bool) {
		add(name, property, func(w *rowFileWorld) { w.mayRead = mayRead })
	}
	rule("queued changes are ignored", fileExact, func(written, _, asOf uint64) bool { return written <= asOf })
	rule("a snapshot reads later changes", fileExact, func(written, done, _ uint64) bool { return written <= done })
	rule("the last commit counts as queued", fileAnswers, func(written, done, asOf uint64) bool { return written < min(done, asOf) })
	add("keys are marked after the write", fileExact, func(w *rowFileWorld) { w.writer = []string{"write", "begin", "queue"} })
	add("commits count as done before they are linked", fileExact, func(w *rowFileWorld) { w.keeper = []string{"take", "end", "link"} })
	add("a build scans before it follows", fileExact, func(w *rowFileWorld) { w.builder = []string{"scan", "follow", "take", "link", "end"} })
	add("commits are counted after the read", fileExact, func(w *rowFileWorld) { w.reader = []string{"read", "count", "check", "answer"} })
	add("marks are checked before the read", fileExact, func(w *rowFileWorld) { w.reader = []string{"count", "check", "read", "answer"} })

	early := newGroupsWorld()
	early.keeper = []string{"fetch", "take", "link", "end"}
	return append(all, modelcheck.MutationOf("row-file-groups/a group is fetched before the queue is taken", early.model(), modelcheck.Options{}, fileExact, 27))
}
