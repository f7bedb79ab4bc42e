package rowtext

import (
	"fmt"
	"maps"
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

// A rule is an element of T.more. It maps the names of fields to numbers, which are also stored in the string fields.
type rule map[string]int

var ruleFields = []string{"id", "node_id", "port", "low", "high"}

func rowOfRules(table Table, rules []rule) proto.Message {
	m := table.Type.New()
	fields := m.Descriptor().Fields()
	for _, r := range rules {
		element := m.Mutable(fields.ByName("more")).List().AppendMutable().Message()
		element.Set(fields.ByName("a"), protoreflect.ValueOfString(padding))
		for name, n := range r {
			values := map[string]any{"port": uint32(n), "low": int64(n), "high": uint64(n)}
			values["id"] = fmt.Sprint("v", n)
			values["node_id"] = values["id"]
			element.Set(fields.ByName(protoreflect.Name(name)), protoreflect.ValueOf(values[name]))
		}
	}
	return m.Interface()
}

// randomRules returns rules that differ in the field name, and the same after insertions, removals, edits and moves.
func randomRules(random *rand.Rand, name string) (old, next []rule) {
	values := []int{1, 2, 3, 1000}[random.IntN(4)]
	lastName := 0
	newRule := func() rule {
		lastName++
		r := rule{}
		for _, field := range ruleFields {
			r[field] = 1 + random.IntN(values)
		}
		r[name] = lastName
		return r
	}
	for range 2 + random.IntN(8) {
		old = append(old, newRule())
	}

	next = slices.Clone(old)
	for range 1 + random.IntN(4) {
		at := random.IntN(len(next))
		r := next[at]
		field := ruleFields[random.IntN(len(ruleFields))]
		switch random.IntN(4) {
		case 0:
			next = slices.Insert(next, at, newRule())
		case 1:
			if len(next) > 1 {
				next = slices.Delete(next, at, at+1)
			}
		case 2:
			if field != name {
				next[at] = maps.Clone(r)
				next[at][field] = 1 + random.IntN(values+1)
			}
		case 3:
			next = slices.Delete(next, at, at+1)
			next = slices.Insert(next, random.IntN(len(next)+1), r)
		}
	}
	return old, next
}

var (
	printedRule     = regexp.MustCompile(`^([-+]) \[(\d+)\] `)
	printedRuleEdit = regexp.MustCompile(`^(~) more\[(\d+)\]\.(\w+): v?(\d+) -> v?(\d+)$`)
	printedField    = regexp.MustCompile(`(\w+)"?: ?"?v?(\d+)`)
)

// parseRule returns the rule that a line prints whole.
func parseRule(line string) rule {
	r := rule{}
	for _, field := range printedField.FindAllStringSubmatch(line, -1) {
		r[field[1]] = testkit.Value(strconv.Atoi(field[2]))
	}
	return r
}

// judgeRules applies the printed lines of a change to old, and returns what is wrong with them, or "". They hide no
// changed value if that gives next. They invent no edit if each one compares a rule with itself, or one that is gone
// with one that is new, which looks like a rename. edits counts the edited rules.
func judgeRules(old, next []rule, name string, lines []string) (fault string, edits int) {
	rules := slices.Clone(old)
	origins := slices.Clone(old)
	edited := map[int]bool{}
	removed := 0
	for _, line := range lines {
		parts := printedRule.FindStringSubmatch(line)
		if parts == nil {
			parts = printedRuleEdit.FindStringSubmatch(line)
		}
		at := testkit.Value(strconv.Atoi(parts[2])) - 1

		switch parts[1] {
		case "-":
			if !maps.Equal(parseRule(line), old[at]) {
				return "removes a rule that did not exist", 0
			}
			rules = slices.Delete(rules, at-removed, at-removed+1)
			origins = slices.Delete(origins, at-removed, at-removed+1)
			removed++
		case "+":
			rules = slices.Insert(rules, at, parseRule(line))
			origins = slices.Insert(origins, at, nil)
		case "~":
			if parts[4] == parts[5] || strconv.Itoa(rules[at][parts[3]]) != parts[4] {
				return "shows an edit that nobody made", 0
			}
			rules[at] = maps.Clone(rules[at])
			rules[at][parts[3]] = testkit.Value(strconv.Atoi(parts[5]))
			edited[at] = true
		}
	}
	if !slices.EqualFunc(rules, next, maps.Equal) {
		return "hides a change", 0
	}

	for at := range edited {
		from := origins[at][name]
		to := next[at][name]
		stays := slices.ContainsFunc(next, func(r rule) bool { return r[name] == from })
		existed := slices.ContainsFunc(old, func(r rule) bool { return r[name] == to })
		if from != to && (stays || existed) {
			return "shows one rule as an edit of another", 0
		}
	}
	return "", len(edited)
}

func TestAPlanInventsNoEditAndHidesNoChange(t *testing.T) {
	table := newTables(t)["T"]
	allEdits := 0
	for seed := range testkit.Seeds(t, 2000) {
		name := ruleFields[seed%3]
		old, next := randomRules(rand.New(rand.NewPCG(seed, 0)), name)
		var lines []string
		for _, change := range Diff(rowOfRules(table, old), rowOfRules(table, next), nil) {
			lines = append(lines, change.Elements.Lines...)
		}

		fault, edits := judgeRules(old, next, name, lines)
		if fault != "" {
			printed := strings.ReplaceAll(strings.Join(lines, "\n"), padding, "...")
			t.Fatalf("from %v\nto %v\nthe plan %s:\n%s", old, next, fault, printed)
		}
		allEdits += edits
	}
	t.Logf("%d rules were printed as edits", allEdits)
}

func TestSeveralEditedRulesArePairedByTheirNames(t *testing.T) {
	table := newTables(t)["T"]
	old := []rule{{"id": 1, "port": 1}, {"id": 2, "port": 1}, {"id": 3, "port": 2}}
	next := []rule{{"id": 1, "port": 2}, {"id": 2, "port": 2}, {"id": 3, "port": 2}}

	got := Diff(rowOfRules(table, old), rowOfRules(table, next), nil)[0].Elements.Lines
	if want := []string{"~ more[1].port: 1 -> 2", "~ more[2].port: 1 -> 2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
