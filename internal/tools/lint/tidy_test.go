package lint

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// testModules may be imported by the tests of a package that every project uses. All but the server are small.
var testModules = []string{
	"github.com/nats-io/nats-server/v2", "github.com/nats-io/jwt/v2", "github.com/minio/highwayhash",
	"github.com/antithesishq/antithesis-sdk-go", "golang.org/x/time",
	"connectrpc.com/grpchealth", "connectrpc.com/grpcreflect", "github.com/anishathalye/porcupine",
	"github.com/bufbuild/protocompile", "github.com/google/go-cmp", "golang.org/x/tools", "pgregory.net/rapid",
}

// A user's go mod tidy also downloads what the tests of each imported package need, even of an internal one.
func TestTidyFetchesNoFurtherModules(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	linked, own := modulesOf(t, ".", "./foldtest", "./cmd/protoc-gen-fold")
	fetched, _ := modulesOf(t, append([]string{"-test"}, own...)...)

	for _, name := range slices.Sorted(maps.Keys(fetched)) {
		if !linked[name] && !slices.Contains(testModules, name) {
			t.Errorf("a test makes each user's go mod tidy fetch %s; move that test to internal/proof", name)
		}
	}
	for _, name := range testModules {
		if linked[name] || !fetched[name] {
			t.Errorf("%s needs no exception", name)
		}
	}
}

// modulesOf runs go list -deps. It returns the modules of the listed packages, and the packages of this module.
func modulesOf(t *testing.T, args ...string) (modules map[string]bool, own []string) {
	t.Helper()
	const format = "{{with .Module}}{{.Path}} {{$.ImportPath}}{{end}}"
	out, err := goTool(append([]string{"list", "-deps", "-f", format}, args...)...)
	if err != nil {
		t.Fatal(err)
	}

	modules = map[string]bool{}
	for line := range strings.Lines(out) {
		name, importPath, _ := strings.Cut(strings.TrimSpace(line), " ")
		modules[name] = true
		if name == module {
			own = append(own, importPath)
		}
	}
	return modules, own
}
