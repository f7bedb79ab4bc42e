package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const optionsFile = "fold/v1/options.proto"

const intro = `<!-- Generated from the comments in proto/fold/v1/options.proto by make generate; change it there. -->

# Options

This page lists every option that you can set in a proto file, with its default. For examples, see
[Schemas](../guides/schema.md). Before you change an option, look up [what that does](#changing-an-option) to the rows
that your nodes have stored.
`

const changesIntro = `
## Changing an option

The word in parentheses is the class of the change, as in [Schema changes](../guides/schema-changes.md).

| Option | If you change it |
|---|---|
`

// These begin the last two parts of each field's comment.
const (
	defaultLabel = "\nDefault: "
	changeLabel  = "\nIf you change it: "
)

// page is the reference of the options in dir's options.proto. It fails when something there has no comment.
func page(ctx context.Context, dir string) (string, error) {
	return pageOf(ctx, &protocompile.SourceResolver{ImportPaths: []string{dir}})
}

func pageOf(ctx context.Context, source protocompile.Resolver) (string, error) {
	c := protocompile.Compiler{SourceInfoMode: protocompile.SourceInfoStandard, Resolver: protocompile.WithStandardImports(source)}
	files, err := c.Compile(ctx, optionsFile)
	if err != nil {
		return "", err
	}
	w := &writer{file: files[0], words: map[string]bool{}, optionsOf: map[string][]string{}}
	w.collect()
	w.write()
	return w.out.String(), errors.Join(w.problems...)
}

type writer struct {
	file     protoreflect.FileDescriptor
	words    map[string]bool // names that are no English words, so that they stand as code in a text
	out      strings.Builder
	problems []error

	effects   []string            // what changing an option can do, in the order of first mention
	optionsOf map[string][]string // for each effect, links to the options that have it
}

func (w *writer) collect() {
	for i := range w.file.Messages().Len() {
		fields := w.file.Messages().Get(i).Fields()
		for j := range fields.Len() {
			if name := string(fields.Get(j).Name()); strings.Contains(name, "_") {
				w.words[name] = true
			}
		}
	}
	for i := range w.file.Enums().Len() {
		values := w.file.Enums().Get(i).Values()
		for j := range values.Len() {
			w.words[string(values.Get(j).Name())] = true
		}
	}
}

func (w *writer) write() {
	w.out.WriteString(intro)
	w.out.WriteString("\n## Where options go\n\n| Option | On | Meaning |\n|---|---|---|\n")
	for i := range w.file.Extensions().Len() {
		x := w.file.Extensions().Get(i)
		of := strings.ToLower(strings.TrimSuffix(string(x.ContainingMessage().Name()), "Options"))
		fmt.Fprintf(&w.out, "| `(%s)`, %s | a %s | %s |\n", x.FullName(), typeOf(x), of, w.cell(w.comment(x)))
	}
	for i := range w.file.Messages().Len() {
		w.message(w.file.Messages().Get(i))
	}
	for i := range w.file.Enums().Len() {
		w.enum(w.file.Enums().Get(i))
	}
	w.out.WriteString(changesIntro)
	for _, effect := range w.effects {
		fmt.Fprintf(&w.out, "| %s | %s |\n", strings.Join(w.optionsOf[effect], ", "), effect)
	}
}

func (w *writer) message(m protoreflect.MessageDescriptor) {
	fmt.Fprintf(&w.out, "\n## %s\n", m.Name())
	w.text(w.comment(m))
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		fmt.Fprintf(&w.out, "\n### %s.%s\n\nType: %s\n", m.Name(), f.Name(), typeOf(f))
		text := w.comment(f)
		for _, part := range []string{defaultLabel, changeLabel} {
			if !strings.Contains(text, part) {
				w.problems = append(w.problems, fmt.Errorf("the comment of %s has no line that begins with %q", f.FullName(), strings.TrimSpace(part)))
			}
		}
		text, effect, found := strings.Cut(text, changeLabel)
		w.text(text)
		if found {
			w.addEffect(fmt.Sprintf("%s.%s", m.Name(), f.Name()), effect)
		}
	}
}

// addEffect adds an option to the table of changes. Options whose effects have the same words share a row.
func (w *writer) addEffect(option, effect string) {
	effect = w.cell(effect)
	effect = strings.ToUpper(effect[:1]) + effect[1:]
	if w.optionsOf[effect] == nil {
		w.effects = append(w.effects, effect)
	}
	anchor := strings.ToLower(strings.ReplaceAll(option, ".", ""))
	w.optionsOf[effect] = append(w.optionsOf[effect], fmt.Sprintf("[%s](#%s)", option, anchor))
}

func (w *writer) enum(e protoreflect.EnumDescriptor) {
	fmt.Fprintf(&w.out, "\n## %s\n", e.Name())
	w.text(w.comment(e))
	w.out.WriteString("\n| Value | Meaning |\n|---|---|\n")
	for i := range e.Values().Len() {
		v := e.Values().Get(i)
		fmt.Fprintf(&w.out, "| `%s` | %s |\n", v.Name(), w.cell(w.comment(v)))
	}
}

// typeOf is a field's type, with a link when it is declared in this file too.
func typeOf(f protoreflect.FieldDescriptor) string {
	var name protoreflect.Name
	switch {
	case f.Message() != nil:
		name = f.Message().Name()
	case f.Enum() != nil:
		name = f.Enum().Name()
	}
	text := "`" + f.Kind().String() + "`"
	if name != "" {
		text = fmt.Sprintf("[%s](#%s)", name, strings.ToLower(string(name)))
	}
	if f.IsList() {
		return "repeated " + text
	}
	return text
}

func (w *writer) comment(d protoreflect.Descriptor) string {
	text := linesOf(w.file.SourceLocations().ByDescriptor(d))
	if text == "" {
		w.problems = append(w.problems, fmt.Errorf("%s has no comment", d.FullName()))
	}
	return text
}

// linesOf is the comment before a location, without the space that each line begins with.
func linesOf(at protoreflect.SourceLocation) string {
	var out strings.Builder
	for line := range strings.Lines(at.LeadingComments) {
		out.WriteString(strings.TrimRight(strings.TrimPrefix(line, " "), " \n") + "\n")
	}
	return strings.TrimSpace(out.String())
}

// text writes the paragraphs and lists of a comment.
func (w *writer) text(comment string) {
	w.out.WriteByte('\n')
	indent := ""
	for line := range strings.Lines(comment) {
		line = w.code(strings.TrimSpace(line))
		switch {
		case strings.HasPrefix(line, "- "):
			indent = "  "
		case line == "":
			indent = ""
		default:
			line = indent + line
		}
		w.out.WriteString(line + "\n")
	}
}

// cell is a comment as a cell of a table.
func (w *writer) cell(comment string) string {
	return strings.ReplaceAll(w.code(strings.Join(strings.Fields(comment), " ")), "|", `\|`)
}

var codeWord = regexp.MustCompile("`[^`]+`|" +
	`\[[^\]\s]+\]\+|\{[^}\s]+\}|"[^"\s]+"|[A-Za-z][A-Za-z0-9]*(?:_[A-Za-z0-9]+)+|\[16\]byte|fold\.[A-Z]\w+`)

var guidePath = regexp.MustCompile(`docs/([a-z/-]+\.md)`)

// code puts names and patterns of a text between backticks, unless they have them, and links the paths of guides.
func (w *writer) code(text string) string {
	text = guidePath.ReplaceAllString(text, "[$1](../$1)")

	return codeWord.ReplaceAllStringFunc(text, func(word string) string {
		if strings.ContainsAny(word[:1], "[{\"") || strings.HasPrefix(word, "fold.") || w.words[word] {
			return "`" + strings.Trim(word, `"`) + "`"
		}
		return word
	})
}
