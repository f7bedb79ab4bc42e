package schema

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Problem is an error in a table's schema.
type Problem struct {
	File protoreflect.FileDescriptor
	// Path leads to the option or field in the file's descriptor, for source positions.
	Path protoreflect.SourcePath
	// Elements is the length of the repeated option field that Path indexes, or 0 if there is none.
	// Compilers number the source locations of a [...] list differently.
	Elements int
	// Literal is the text of the option at Path, and Offset a byte offset in it. Literal is "" when the problem
	// is not inside a string.
	Literal string
	Offset  int
	Message string
	// Hint suggests a fix. It may be empty.
	Hint string
}

func (p Problem) Error() string {
	s := p.Message
	if p.File != nil {
		s = p.File.Path() + ": " + s
	}
	if p.Hint != "" {
		s += " (" + p.Hint + ")"
	}
	return s
}

// Numbers of the fields that hold options in descriptor.proto, and of fold.v1.Table's fields.
const (
	fileOptions    = 8
	messageOptions = 7
	fieldOptions   = 8

	fileBucket   = 1
	fileOnReject = 2
	fileKeys     = 3

	tableKey           = 1
	tablePart          = 2
	tableBucket        = 3
	tableValue         = 4
	tableBind          = 5
	tableIndex         = 6
	tableOnReject      = 8
	tableGoName        = 9
	tableRetiredIndex  = 11
	tableAlsoRead      = 12
	tableOnAgeOut      = 13
	tableKeys          = 14
	partType           = 2
	partEnc            = 3
	partGoName         = 4
	indexName          = 1
	indexFields        = 2
	indexUnique        = 3
	indexHost          = 4
	indexPath          = 5
	indexCIDR          = 6
	indexOneLabel      = 7
	indexOrderBy       = 8
	indexStopAtHost    = 9
	indexIgnoreCase    = 10
	descFileMessage    = 4
	descFileExtension  = 7
	descMessageNested  = 3
	descMessageField   = 2
	descMessageExt     = 6
	fieldEnc           = 1
	maxPatternTokens   = 64
	maxPatternLength   = 1024
	maxIndexFields     = 8
	reservedKVPrefix   = "_kv"
	reservedFoldPrefix = "_fold"
)

// PathOf returns the source path of a message or field in its file.
func PathOf(d protoreflect.Descriptor) protoreflect.SourcePath {
	var path protoreflect.SourcePath
	for {
		parent := d.Parent()
		if parent == nil {
			slices.Reverse(path)
			return path
		}
		_, inFile := parent.(protoreflect.FileDescriptor)
		number := int32(descMessageField)
		switch d := d.(type) {
		case protoreflect.MessageDescriptor:
			number = descMessageNested
			if inFile {
				number = descFileMessage
			}
		case protoreflect.FieldDescriptor:
			if d.IsExtension() {
				number = descMessageExt
				if inFile {
					number = descFileExtension
				}
			}
		}
		path = append(path, int32(d.Index()), number)
		d = parent
	}
}

// OptionPath returns the source path of sub within the fold option of a file, message or field.
func OptionPath(d protoreflect.Descriptor, sub ...int32) protoreflect.SourcePath {
	number := int32(messageOptions)
	switch d.(type) {
	case protoreflect.FileDescriptor:
		number = fileOptions
	case protoreflect.FieldDescriptor:
		number = fieldOptions
	}
	return append(append(PathOf(d), number, OptionNumber), sub...)
}
