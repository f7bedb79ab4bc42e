package lint

import (
	"regexp"
	"strings"
	"testing"
)

func TestGoDocShowsTheEverydayMethods(t *testing.T) {
	t.Parallel()
	const node = "Close Status Handler Snapshot Sync WaitApplied WaitHydrated Rejected Done Err"
	for dir, types := range map[string]map[string]string{
		".": {
			"DB":         node + " At With NewBatch Fence Lead Campaign Elect StartSession OpenSession",
			"Projection": node,
		},
		"./examples/routes/gen/routes/v1/routesv1fold": {
			"RouteTable":  "Get GetRow Peek List Range Count Watch Reconcile At",
			"RouteWriter": "Put Create Update Mutate Delete PutIn DeleteIn Plan",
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
