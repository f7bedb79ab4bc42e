package rowtext

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file reads a long YAML document in pieces, since the library's tree takes many times the size of its text.
//
// A piece ends before a row or before the name of a table. findCuts only guesses those places from the indentation. The
// library then confirms the guess: the piece must parse, and end in the list or the mapping that the next one
// continues. Otherwise the piece is tried again at twice the length.

// pieceBytes is the length from which a piece ends at the next cut.
const pieceBytes = 64 << 10

// noList is the indent of a cut that is not before an item of a list.
const noList = -1

// beginsWithName matches a line that may begin with the name of a table.
var beginsWithName = regexp.MustCompile(`^[\w$][\w.-]*:\s`)

// cut is the beginning of a line at which a document may be divided.
type cut struct {
	at     int
	line   int32
	indent int // of the item's dash, or noList
}

// findCuts returns the beginning of a document, cuts that are at least size bytes apart, and the document's end.
func findCuts(doc string, line int32, size int) []cut {
	cuts, end := []cut{{line: line}}, cut{at: len(doc)}
	here, listIndent, mayBeginList := cuts[0], noList, true
	for text := range strings.Lines(doc) {
		content := strings.TrimLeft(text, " ")
		here.indent = len(text) - len(content)
		isItem := strings.HasPrefix(content, "- ") || content == "-\n"

		mayCut := false
		switch {
		case strings.TrimSpace(content) == "" || content[0] == '#':
		case here.indent == 0 && !isItem:
			if strings.HasPrefix(text, "<<") || strings.Contains(text, memberTable) { // it affects the other names
				return []cut{cuts[0], end}
			}
			mayCut = beginsWithName.MatchString(text)
			here.indent, listIndent, mayBeginList = noList, noList, true
		case mayBeginList:
			mayBeginList = false
			if isItem {
				listIndent = here.indent
			}
		default:
			mayCut = isItem && here.indent == listIndent
		}
		if mayCut && here.at-cuts[len(cuts)-1].at >= size {
			cuts = append(cuts, here)
		}
		here.at, here.line = here.at+len(text), here.line+1
	}
	return append(cuts, end)
}

// headAfter returns the line that lets the text after a cut be parsed as it would be in its document. root is the piece
// before the cut. The result is false if the cut does not divide the document's own list or mapping, or a list in that.
func headAfter(root *yaml.Node, c cut) (string, bool) {
	isBlock := func(n *yaml.Node, kind yaml.Kind, indent int) bool {
		return n != nil && n.Kind == kind && n.Style == 0 && n.Anchor == "" && n.Column == indent+1
	}
	if !isBlock(root, yaml.MappingNode, 0) {
		return "", isBlock(root, yaml.SequenceNode, c.indent)
	}
	if c.indent == noList {
		return "$comment: ''\n", true
	}
	name, value := root.Content[len(root.Content)-2], root.Content[len(root.Content)-1]
	head := string(appendQuoted(nil, name.Value)) + ":\n"
	return head, name.Kind == yaml.ScalarNode && isBlock(value, yaml.SequenceNode, c.indent)
}

// piece is a parsed part of a document.
type piece struct {
	node
	// rest has the cuts from the end of the piece on, and head goes before the text there.
	rest []cut
	head string
}

func (p *piece) isLast() bool { return len(p.rest) == 1 }

// readYAML reads the documents of a text. Each is parsed alone, so that a flaw hides nothing in the others.
func (r *Reader) readYAML(text string, size int) {
	y := yamlParser{budget: aliasBytes + aliasFactor*len(text)}
	y.density = density{bytes: len(text), marks: countMarks(text)}
	for line, doc := range splitYAML(text) {
		y.anchors = anchorTable{}
		if bad := r.readPieces(&y, doc, findCuts(doc, line, size)); bad != nil {
			r.document(node{}, bad)
			if bad.limit {
				return
			}
		}
	}
}

// readPieces reads a document. If that has a flaw, it leaves no other mistakes, wherever the flaw is.
func (r *Reader) readPieces(y *yamlParser, doc string, cuts []cut) *flaw {
	p, bad := r.nextPiece(y, doc, piece{rest: cuts})
	if bad != nil {
		return bad
	}
	if !p.isLast() {
		r.flush()
	}
	before := r.mistakes
	r.document(p.node, nil)
	r.flushAfter(p.rest[0].at)

	for !p.isLast() {
		from := p.rest[0]
		if p, bad = r.nextPiece(y, doc, p); bad != nil {
			r.flush()
			r.mistakes = before
			return bad
		}
		r.laterPiece(p.node, from)
		r.flushAfter(p.rest[0].at - from.at)
	}
	return nil
}

// nextPiece parses the piece that follows another.
func (r *Reader) nextPiece(y *yamlParser, doc string, previous piece) (piece, *flaw) {
	from, last := previous.rest[0], len(previous.rest)-1
	line := from.line - int32(strings.Count(previous.head, "\n"))
	budget := y.budget
	var bad, earlier *flaw // of the last two tries
	for length := 1; ; length = min(2*length, last) {
		p := piece{rest: previous.rest[length:]}
		text := doc[from.at:p.rest[0].at]
		if excess := r.checkPiece(text, from.line, y.anchors.nodes); excess != nil {
			if isNotFromCut := bad != nil && earlier != nil && *bad == *earlier; isNotFromCut {
				return p, bad
			}
			return p, excess
		}

		var root *yaml.Node
		y.budget, earlier = budget, bad
		if root, bad = y.load(previous.head+text, line); bad != nil && (bad.limit || p.isLast()) {
			return p, bad
		}
		y.density.add(len(text), root)
		if excess := r.checkFile(&y.density); excess != nil {
			return p, excess
		}

		var isConfirmed bool
		if p.head, isConfirmed = headAfter(root, p.rest[0]); !isConfirmed && !p.isLast() {
			continue
		}
		if p.node, bad = y.convertRoot(root); bad != nil || p.isLast() {
			return p, bad
		}
		if mayBeOneRow := from.at == 0 && p.kind == mapping && !r.isGroups(new(withoutNotes(p.node))); !mayBeOneRow {
			y.anchors.keep()
			return p, nil
		}
	}
}

// laterPiece reads a piece that begins at a cut.
func (r *Reader) laterPiece(n node, from cut) {
	if n.kind == list {
		r.document(n, nil)
		return
	}
	n = withoutNotes(n)
	if continuesList := from.indent != noList && len(n.kids) > 0 && n.kids[0].line < from.line; continuesList {
		if _, err := r.find(n.kids[0].name); err != nil { // the piece with the name has reported that
			n.kids = slices.Delete(n.kids, 0, 1)
		}
	}
	r.groups(&n)
}

// flushAfter notes that some more text was parsed, and keeps the pending rows from holding the nodes of much of it.
func (r *Reader) flushAfter(bytes int) {
	if r.pendingBytes += bytes; r.pendingBytes > batchBytes {
		r.flush()
	}
}

// anchorTable lets an alias refer to an earlier piece of its document. It is a plugin of the library.
type anchorTable struct {
	earlier, current map[string]*yaml.Node
	// nodes is about how many nodes the earlier ones hold.
	nodes int
}

// keep makes the anchors of the piece that was loaded last available to the next ones.
func (a *anchorTable) keep() {
	if a.earlier == nil {
		a.earlier = map[string]*yaml.Node{}
	}
	for name, n := range a.current {
		if replaced := a.earlier[name]; replaced != nil {
			eachNode(replaced, func(*yaml.Node) { a.nodes-- })
		}
		eachNode(n, func(*yaml.Node) { a.nodes++ })
		a.earlier[name] = n
	}
}

func (a *anchorTable) NewAliasDataContext(yaml.AliasDataServices) (yaml.AliasDataContext, error) {
	return a, nil
}

func (a *anchorTable) BeginDocument() error {
	a.current = map[string]*yaml.Node{}
	return nil
}

func (a *anchorTable) DefineAnchor(name string, n *yaml.Node) error {
	a.current[name] = n
	return nil
}

func (a *anchorTable) ResolveAlias(name string) (*yaml.Node, bool, error) {
	n := cmp.Or(a.current[name], a.earlier[name])
	return n, n != nil, nil
}

func (a *anchorTable) EndDocument() error { return nil }

// eachNode visits a node and those inside it. It does not follow aliases.
func eachNode(n *yaml.Node, visit func(*yaml.Node)) {
	visit(n)
	for _, inner := range n.Content {
		eachNode(inner, visit)
	}
}
