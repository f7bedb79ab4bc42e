package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/row/keyenc"
)

// Class is the effect of a schema change on an existing store. Larger values are more severe.
type Class uint8

const (
	// Safe means that all rows, rejections and index entries remain valid.
	Safe Class = iota
	// Reindex means that index entries must be built or removed. Rows are unchanged.
	Reindex
	// Refold means that the stored values must be rechecked.
	Refold
	// Breaking means that keys or values change their meaning, so the store cannot be migrated.
	Breaking
)

var classNames = [...]string{Safe: "SAFE", Reindex: "REINDEX", Refold: "REFOLD", Breaking: "BREAKING"}

func (c Class) String() string {
	if int(c) >= len(classNames) {
		return fmt.Sprintf("CLASS(%d)", uint8(c))
	}
	return classNames[c]
}

// LineChange is a classified difference in one line of a table's record.
type LineChange struct {
	Change
	// InOld and InNew report which records have the line.
	InOld, InNew bool
	Class        Class
	Reason       string
	// Unknown is true if this version does not recognize the line, so another version wrote it.
	Unknown bool

	fix string // how to avoid a Breaking change, if there is a particular way
}

// String returns the change as a diff, followed by its class and reason.
func (l LineChange) String() string {
	var b strings.Builder
	if l.InOld {
		fmt.Fprintf(&b, "- %s: %s\n", l.Name, l.Old)
	}
	if l.InNew {
		fmt.Fprintf(&b, "+ %s: %s\n", l.Name, l.New)
	}
	fmt.Fprintf(&b, "  %v: %s\n", l.Class, l.Reason)
	return b.String()
}

// Verdict describes the migration that a store needs for a table's new schema.
type Verdict struct {
	// Class is the most severe class in Changes, or Safe if there are none.
	Class Class
	// Changes are in the old record's order, and then the new one's. Fields come last, and only those that matter.
	Changes []LineChange
	// AgedOut is true if the store may hold rows that retention removed from the bucket and that
	// the new schema would drop. The store does not record which.
	AgedOut bool
}

// String returns all changes as a diff.
func (v Verdict) String() string {
	var b strings.Builder
	for _, c := range v.Changes {
		b.WriteString(c.String())
	}
	return b.String()
}

// Hint returns advice for a verdict of Breaking, and "" for any other.
func (v Verdict) Hint() string {
	const emptyStore = "an empty store directory, which is filled with what the bucket still holds"
	const revertKeys = "revert the change, or declare the new schema as a second message with its own keys and copy the rows to it; " +
		"do not switch to an empty store before the bucket's keys are rewritten for the new schema: rows under the old keys may be missing or misread"
	var fixes []string
	var keys, moved bool
	natural := true // every change of the keys is to an encoding of KEYS_NATURAL
	for _, c := range v.Changes {
		switch {
		case c.Class != Breaking:
		case c.Unknown:
			return "open the store with the version of fold that wrote it, or a newer one"
		case c.fix != "":
			fixes = append(fixes, c.fix)
		case c.Name == lineMessage || c.Name == "bucket":
			moved = true
		default:
			keys, natural = true, natural && c.toNatural()
		}
	}
	switch {
	case keys && natural:
		return "if other clients wrote the bucket and all its keys are plain, start with " + emptyStore + "; otherwise " + revertKeys
	case keys:
		return revertKeys
	case moved && fixes == nil:
		return "revert the change; or, if the bucket's keys and values fit the new schema, start with " + emptyStore
	case moved:
		fixes = append(fixes, "then start with "+emptyStore)
	}
	return strings.Join(slices.Compact(fixes), "; ")
}

// Classify compares two records of a table and returns the migration that a store needs. A record
// is a table's Record, optionally followed by its FieldRecord; fields are compared if both have
// one. oldRecord is "" for an added table, and newRecord for a removed one. Opening a store,
// restoring an artifact and the buf plugin all use it.
func Classify(oldRecord, newRecord string) Verdict { return ClassifyStored(oldRecord, newRecord, nil) }

// ClassifyStored is like Classify for a caller that has the stored values. uses reports whether any
// value may contain a JSON name. Unused names can change freely.
func ClassifyStored(oldRecord, newRecord string, uses func(jsonName string) bool) Verdict {
	before, after := parseLines(oldRecord), parseLines(newRecord)
	if before.bare() && newRecord != "" {
		return Verdict{Class: Refold, AgedOut: after.drops(), Changes: []LineChange{{
			Name: lineMessage, New: after.values[lineMessage], InNew: true, Class: Refold,
			Reason: "the table is new to this store",
		}}}
	}
	var v Verdict
	fields := classifyFields(before, after, uses)
	if names := renamedVars(before, after); len(names) > 0 {
		v.Changes = append(v.Changes, classifyRename(before, after, names))
		before = before.renamed(after.values[lineKey], names)
	}
	for _, name := range append(slices.Clone(before.names), after.names...) {
		if slices.ContainsFunc(v.Changes, func(c LineChange) bool { return c.Name == name }) {
			continue
		}
		l := LineChange{Name: name, Old: before.values[name], New: after.values[name]}
		l.InOld, l.InNew = before.has(name), after.has(name)
		twice := before.twice[name] || after.twice[name]
		if l.Old == l.New && l.InOld == l.InNew && !twice || name == lineExplicitESC && len(before.types) == 0 {
			continue
		}
		l.classify(before, after, twice)
		v.Changes = append(v.Changes, l)
	}
	v.Changes = append(v.Changes, fields...)
	if uses != nil && before.types[typeUnknownNames] == nil && after.types[typeUnknownNames] != nil {
		v.Changes = append(v.Changes, LineChange{Name: "unknown enum names", New: "numbered", InNew: true, Class: Refold,
			Reason: "an older version may have read unknown enum names in JSON values as unset"})
	}
	for _, l := range v.Changes {
		v.Class = max(v.Class, l.Class)
	}
	unchecked := before.has(lineAgain) && before.values[lineAgain] != AgainRefold
	v.AgedOut = after.drops() && (!before.drops() || unchecked)
	return v
}

// Conflict returns a change for which two programs can't both read a table's rows. It takes the arguments of
// [ClassifyStored], and calls uses only if the records alone suggest a conflict.
//
// A change that is compatible in one direction is none, since one program may merely be older than the other, and lack
// a new enum value. Nor are a bucket's name, which an option can replace, and lines that only another version knows.
func Conflict(peer, own string, uses func(jsonName string) bool) (LineChange, bool) {
	breaks := func(l LineChange) bool { return l.Class == Breaking && !l.Unknown && l.Name != "bucket" }
	isBreaking := func(from, to string) bool { return slices.ContainsFunc(Classify(from, to).Changes, breaks) }
	if !isBreaking(peer, own) || !isBreaking(own, peer) {
		return LineChange{}, false
	}
	changes := ClassifyStored(peer, own, uses).Changes
	if i := slices.IndexFunc(changes, breaks); i >= 0 {
		return changes[i], true
	}
	return LineChange{}, false
}

// Names of record lines. Those that end in a space are followed by a name from the schema.
const (
	lineMessage = "message"
	lineKey     = "key"
	lineKeyOnly = "in the key only"
	lineVar     = "var "
	lineName    = "name " // "name V of x": enum value V of the ENUM_NAME variable x
	lineIndex   = "index "
	lineRetired = "retired_index"
	lineAgeOut  = "on_age_out"
	lineAgain   = "judge again"

	uniqueSuffix = ", unique"
	ageOutKeep   = "KEEP"
	ageOutDrop   = "DROP"
)

// Reasons for Again. These texts are stored.
const (
	// AgainUnregistered means that rows were stored unchecked while the table was not registered.
	AgainUnregistered = "folded without the table"
	// AgainRefold means that a refold has started, and may have rechecked some rows.
	AgainRefold = "refold under way"
)

// Again returns record with a line that marks its rows for rechecking, unless it already has one.
func Again(record, why string) string {
	if parseLines(record).has(lineAgain) {
		return record
	}
	return record + lineAgain + ": " + why + "\n"
}

// fixedLines lists the lines whose class does not depend on their values.
var fixedLines = map[string]struct {
	class  Class
	reason string
}{
	lineMessage:       {Breaking, "the values have another message type"},
	"bucket":          {Breaking, "the rows come from another bucket"},
	lineKey:           {Breaking, "existing keys in the bucket would be misread"},
	lineKeyOnly:       {Breaking, "keys would be bound to values differently"},
	"codec":           {Refold, "stored values are decoded differently"},
	"also_read":       {Refold, "the set of decodable values changes"},
	"bind":            {Refold, "the key fields of stored values are checked differently"},
	"validate":        {Refold, "the set of valid values changes"},
	"max_value_bytes": {Refold, "the size limit for stored values changes"},
	"on_reject":       {Refold, "rejected keys serve different values"},
	lineRetired:       {Safe, "it only reserves index names"},
	lineAgain:         {Refold, "some stored rows have not been checked against this schema"},
}

func (l *LineChange) classify(before, after recordLines, twice bool) {
	fixed, isFixed := fixedLines[l.Name]
	switch {
	case twice:
		l.Class, l.Reason, l.Unknown = Breaking, "the line appears twice, which this version never writes", true
	case l.Name == lineMessage && l.InOld && l.InNew:
		l.classifyMessage(before, after)
	case isFixed:
		l.Class, l.Reason = fixed.class, fixed.reason
	case strings.HasPrefix(l.Name, lineVar):
		l.classifyVar(before, after)
	case l.Name == lineExplicitESC:
		l.Class, l.Reason = Refold, "keys that look like plain names are accepted only under an explicit ESC"
	case strings.HasPrefix(l.Name, lineName):
		l.classifyName()
	case strings.HasPrefix(l.Name, lineIndex):
		l.classifyIndex(before)
	case l.Name == lineAgeOut:
		l.classifyAgeOut()
	default:
		l.Class, l.Reason, l.Unknown = Breaking, "this version does not recognize the line", true
	}
}

// toNatural reports whether a variable keeps its type and changes to the encoding that KEYS_NATURAL gives it.
func (l *LineChange) toNatural() bool {
	name, _, _ := strings.Cut(l.New, " ")
	kind, _ := keyenc.KindNamed(name)
	typ, ok := strings.CutSuffix(l.New, kind.Natural().String())
	return ok && strings.HasPrefix(l.Name, lineVar) && l.Old == typ+kind.Default().String()
}

func (l *LineChange) classifyName() {
	switch {
	case !l.InNew:
		l.Class, l.Reason = Breaking, "existing keys with this name would become unreadable"
	case !l.InOld:
		l.Class, l.Reason = Refold, "previously unreadable keys may have this name"
	default:
		l.Class, l.Reason = Breaking, "existing keys with this name would decode to another value"
	}
}

func (l *LineChange) classifyIndex(before recordLines) {
	name := strings.TrimPrefix(l.Name, lineIndex)
	was, is := strings.TrimSuffix(l.Old, uniqueSuffix), strings.TrimSuffix(l.New, uniqueSuffix)
	switch {
	case l.InNew && slices.Contains(strings.Fields(before.values[lineRetired]), name):
		l.Class, l.Reason = Breaking, "the name is retired, and must not be used again"
		l.fix = "give the index a name that is not in retired_index"
	case l.InOld && l.InNew && was == is:
		l.Class, l.Reason = Safe, "uniqueness does not change the index's entries"
	case strings.ReplaceAll(was, ignoringCase, "") == strings.ReplaceAll(is, ignoringCase, ""):
		l.Class, l.Reason = Reindex, "ignore_case changes, so the index has to be rebuilt"
	case endsInPattern(was) || endsInPattern(is):
		l.Class, l.Reason = Refold, "a value is rejected if the index finds an invalid pattern in it"
	case !l.InOld:
		l.Class, l.Reason = Reindex, "the index has to be built"
	case !l.InNew:
		l.Class, l.Reason = Reindex, "the index's entries have to be removed"
	default:
		l.Class, l.Reason = Reindex, "the index has to be rebuilt"
	}
}

// endsInPattern reports whether an index with this definition finds the longest match.
func endsInPattern(definition string) bool {
	last := Match(definition[strings.LastIndexByte(definition, ' ')+1:])
	return last == MatchHost || last == MatchPath || last == MatchCIDR
}

// classifyAgeOut classifies a change of on_age_out. An age-out is delivered only once, and KEEP
// does not record it, so after a switch to DROP the table may hold rows that it should have
// dropped. A switch to KEEP is safe: the dropped rows are gone from the bucket too, so a new fold
// would also lack them.
func (l *LineChange) classifyAgeOut() {
	switch {
	case l.New == ageOutDrop:
		l.Class, l.Reason = Refold, "the store does not record which rows have already aged out"
	case l.New == ageOutKeep:
		l.Class, l.Reason = Safe, "rows that already aged out stay removed; later ones are kept"
	default:
		l.Class, l.Reason, l.Unknown = Breaking, "this version does not recognize the value", true
	}
}

// recordLines are a record's lines by name.
type recordLines struct {
	names  []string
	values map[string]string
	twice  map[string]bool
	types  map[string]members // of the field record, by full name; empty without one
}

func parseLines(record string) recordLines {
	r := recordLines{values: map[string]string{}, twice: map[string]bool{}, types: map[string]members{}}
	for line := range strings.Lines(record) {
		if r.parseMember(line) {
			continue
		}
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		if r.has(name) {
			r.twice[name] = true
			continue
		}
		r.names = append(r.names, name)
		r.values[name] = value
	}
	return r
}

func (r recordLines) has(name string) bool { _, ok := r.values[name]; return ok }

// bare reports whether the record contains no schema.
func (r recordLines) bare() bool {
	return len(r.names) == 0 || len(r.names) == 1 && r.names[0] == lineAgain
}

func (r recordLines) drops() bool { return r.values[lineAgeOut] == ageOutDrop }
