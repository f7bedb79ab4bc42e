package lint

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestGoDocShowsTheEverydayMethods(t *testing.T) {
	t.Parallel()
	const node = "Close Status Handler Snapshot Sync WaitApplied WaitHydrated Rejected Done Err"
	for dir, types := range map[string]map[string]string{
		".": {
			"DB":         node + " At With NewBatch Fence Lead Elect StartSession",
			"Projection": node,
		},
		"./examples/routes/gen/routes/v1/routesv1fold": {
			"RouteTable":  "Get GetRow Peek List Range Count Watch Reconcile At",
			"RouteWriter": "Put Create Update Mutate Delete PutIn CreateIn UpdateIn DeleteIn Plan",
		},
	} {
		page, err := goTool("doc", "-all", dir)
		if err != nil {
			t.Fatal(err)
		}
		for typ, methods := range types {
			for method := range strings.FieldsSeq(methods) {
				withComment := regexp.MustCompile(`\nfunc \(\w+ \*?` + typ + `(\[\w\])?\) ` + method + `\(.*\n +` + method + ` `)
				if !withComment.MatchString(page) {
					t.Errorf("go doc -all %s does not show %s.%s with a comment", dir, typ, method)
				}
			}
		}
	}
}

func TestGoDocCommandsOfTheRootWork(t *testing.T) {
	t.Parallel()
	commands := regexp.MustCompile(`(?m)^//\tgo doc (\S+) (\S+)`).FindAllStringSubmatch(read(t, "doc.go"), -1)
	if len(commands) == 0 {
		t.Fatal("doc.go shows no go doc command")
	}

	for _, c := range commands {
		if _, err := goTool("doc", c[1], c[2]); err != nil {
			t.Errorf("go doc %s %s: %v", c[1], c[2], err)
		}
	}
}

func TestGoDocListsEmbeddedFieldsOfConfig(t *testing.T) {
	t.Parallel()
	all := declaredTypes{}
	_, list, found := strings.Cut(all.in(t, ".")["Config"].Doc, "embedded Options:")
	if !found {
		t.Fatal("the comment of fold.Config lists no fields of the embedded Options")
	}

	fields := all.members(t, "runtime", "Options")
	for _, line := range listedMembers(list) {
		if !slices.Contains(fields, line) {
			t.Errorf("the comment of fold.Config lists %q, but runtime.Options has %q", line, fields)
		}
	}
}
