package rowtext

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"go.yaml.in/yaml/v4"
)

// splitYAML yields the text between document markers, with the number of its first line.
func splitYAML(text string) iter.Seq2[int32, string] {
	return func(yield func(int32, string) bool) {
		start, at := 0, 0
		first, number := int32(1), int32(1)
		for line := range strings.Lines(text) {
			marker := 0
			if isMarker(line) {
				marker = len("---")
			} else if strings.HasPrefix(line, "%YAML ") {
				marker = len(strings.TrimSuffix(line, "\n"))
			}
			if marker > 0 {
				if !yield(first, text[start:at]) {
					return
				}
				start, first = at+len(line)-len(strings.TrimLeft(line[marker:], " \t")), number
			}
			at += len(line)
			number++
		}
		yield(first, text[start:])
	}
}

func isMarker(line string) bool {
	return (strings.HasPrefix(line, "---") || strings.HasPrefix(line, "...")) && (len(line) == 3 || strings.IndexByte(" \t\n", line[3]) >= 0)
}

// yamlParser parses YAML with the library, and expands aliases and merge keys.
type yamlParser struct {
	budget  int   // the bytes that aliases may still add
	values  int   // of the piece
	before  int32 // the lines before the piece
	anchors anchorTable
	density density
}

// loader returns the library's reader of a piece.
func (y *yamlParser) loader(text string) *yaml.Loader {
	// It fails only for invalid options.
	l, _ := yaml.NewLoader(strings.NewReader(text), yaml.WithV3Defaults(), yaml.WithPlugin(&y.anchors))
	return l
}

// load parses a document, or a piece of one, that begins on a line. Its nodes have the lines of the file.
// The result is nil if the text has none.
func (y *yamlParser) load(doc string, line int32) (*yaml.Node, *flaw) {
	y.before = line - 1
	var root yaml.Node
	l := y.loader(doc)
	if err := l.Load(&root); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, y.flaw(doc, err)
	}
	if err := l.Load(new(yaml.Node)); err == nil {
		return nil, &flaw{line: line, reason: "invalid YAML: put --- on a line of its own"}
	} else if !errors.Is(err, io.EOF) {
		return nil, y.flaw(doc, err)
	}
	eachNode(&root, func(n *yaml.Node) { n.Line += int(y.before) })
	return root.Content[0], nil
}

// convertRoot converts a result of load.
func (y *yamlParser) convertRoot(root *yaml.Node) (node, *flaw) {
	if root == nil {
		return node{}, nil
	}
	y.values = 0
	return y.convert(root, 0, false)
}

// mistakenLine returns the line of a document that a person has to correct.
func mistakenLine(doc string, e *yaml.LoadError) int {
	// The library notices a missing colon or quote only later.
	unfinished := strings.Contains(e.ContextMsg, "simple key") || strings.Contains(e.Message, "unexpected end of stream")
	switch {
	case e.Stage == yaml.ReaderStage: // it knows only the offset of a forbidden character
		return 1 + strings.Count(doc[:min(e.Mark.Index, len(doc))], "\n")
	case unfinished && e.ContextMark.Line > 0:
		return e.ContextMark.Line
	}
	return max(e.Mark.Line, 1)
}

// openQuote returns the line of a quote that is still open when a line of the document begins, or 0. The library takes the next
// quote for its end, however far away that is, and fails only there.
func (y *yamlParser) openQuote(doc string, line int) int {
	end := 0
	for text := range strings.Lines(doc) {
		if line--; line == 0 {
			break
		}
		end += len(text)
	}
	e, ok := errors.AsType[*yaml.LoadError](y.loader(doc[:end]).Load(new(yaml.Node)))
	if !ok || !strings.Contains(e.ContextMsg, "quoted scalar") {
		return 0
	}
	return e.ContextMark.Line
}

// flaw describes an error of the library.
func (y *yamlParser) flaw(doc string, err error) *flaw {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		e = &yaml.LoadError{Message: strings.TrimPrefix(err.Error(), "yaml: ")}
	}
	reason, line := e.Message, mistakenLine(doc, e)
	if strings.Contains(reason, "unknown anchor") { // its name may be a secret that begins with *
		reason = "unknown anchor"
	}
	at := y.before + int32(line)
	if opens := y.openQuote(doc, line); opens > 0 {
		return &flaw{line: y.before + int32(opens), reason: fmt.Sprintf("invalid YAML: the quote on this line is still open on line %d: %s", at, reason)}
	}
	switch {
	case strings.Contains(reason, "max depth"):
		return tooDeep(at)
	case strings.HasPrefix(doc, "```"):
		reason = "remove the Markdown fence around the rows"
	case strings.Contains(doc, ":\u00a0"), strings.Contains(doc, "\n\u00a0"):
		reason += "; replace the no-break spaces (U+00A0) with spaces"
	case strings.Contains(reason, "alphabetic or numeric"), strings.Contains(reason, "unknown anchor"):
		reason += "; quote a value that begins with * or &"
	case strings.Contains(reason, "cannot start any token"):
		reason += "; indent with spaces, and quote a value that begins with @ or %"
	case strings.Contains(e.ContextMsg, "flow sequence"), strings.Contains(e.ContextMsg, "flow mapping"):
		reason += fmt.Sprintf("; the bracket opens on line %d", int(y.before)+e.ContextMark.Line)
	case strings.Contains(reason, "did not find expected"), strings.Contains(reason, "not allowed in this context"):
		reason += "; check the indentation and the quotes of this line and the one before"
	}
	return &flaw{line: at, reason: "invalid YAML: " + reason}
}

func (y *yamlParser) convert(from *yaml.Node, depth int, aliased bool) (node, *flaw) {
	n := node{line: int32(from.Line)}
	y.values++
	if aliased {
		y.budget -= len(from.Value) + len(", ")
	}
	tagged := from.Style&yaml.TaggedStyle != 0
	switch {
	case depth > maxDepth:
		return n, tooDeep(n.line)
	case y.values > 2*maxValues: // names count here too
		return n, tooMany(n.line)
	case y.budget < 0:
		return n, &flaw{n.line, fmt.Sprintf("aliases add more than the limit of %d MiB and %d times the file's size", aliasBytes>>20, aliasFactor), true}
	case tagged && !strings.HasPrefix(from.Tag, "!!"):
		return n, &flaw{line: n.line, reason: "tags are not supported; quote a value that begins with !"}
	}
	switch from.Kind {
	case yaml.AliasNode:
		target, bad := y.convert(from.Alias, depth, true)
		target.line = n.line
		return target, bad
	case yaml.MappingNode:
		return y.mapping(from, depth, aliased)
	case yaml.SequenceNode:
		n.kind, n.kids = list, make([]node, len(from.Content))
		for i, item := range from.Content {
			var bad *flaw
			if n.kids[i], bad = y.convert(item, depth+1, aliased); bad != nil {
				return n, bad
			}
		}
		return n, nil
	}
	if from.Style == 0 || tagged && from.Tag != "!!str" {
		return plainNode(from.Value, n.line), nil
	}
	n.kind, n.text = quoted, from.Value
	return n, nil
}

const secondMerge = "<< is given twice, also on line %d; " +
	"give one list, in which the first mapping wins, as in <<: [*override, *defaults]"

func (y *yamlParser) mapping(from *yaml.Node, depth int, aliased bool) (node, *flaw) {
	n := node{kind: mapping, line: int32(from.Line), kids: make([]node, 0, len(from.Content)/2)}
	var merged []node
	var mergeLine int32 // of the first <<
	for i := 0; i < len(from.Content); i += 2 {
		key := from.Content[i]
		name, bad := y.convert(key, depth+1, aliased)
		if bad != nil {
			return n, bad
		}
		if key.Kind == yaml.ScalarNode {
			name.text = key.Value // also if it reads as null
		} else if !name.scalar() {
			return n, &flaw{line: name.line, reason: "a name must be text; quote a value that begins with {"}
		}
		value, bad := y.convert(from.Content[i+1], depth+1, aliased)
		value.name, value.line = name.text, name.line
		switch {
		case bad != nil:
			return n, bad
		case key.Tag != "!!merge":
			n.kids = append(n.kids, value)
		case mergeLine != 0: // readers of YAML disagree about which one wins
			return n, &flaw{line: name.line, reason: fmt.Sprintf(secondMerge, mergeLine)}
		case value.kind == list:
			mergeLine = name.line
			merged = append(merged, value.kids...)
		default:
			mergeLine = name.line
			merged = append(merged, value)
		}
	}
	return merge(n, merged)
}

// merge adds the members that n lacks, each from the first source that has it.
func merge(n node, sources []node) (node, *flaw) {
	has, known := map[string]bool{}, 0
	for _, source := range sources {
		if source.kind != mapping {
			return n, &flaw{line: source.line, reason: "<< needs a mapping, or a list of them"}
		}
		for ; known < len(n.kids); known++ {
			has[n.kids[known].name] = true
		}
		for _, member := range source.kids {
			if !has[member.name] {
				n.kids = append(n.kids, member)
			}
		}
	}
	return n, nil
}
