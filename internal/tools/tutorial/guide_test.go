//go:build unix

package tutorial

import (
	"os"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

var plainLayout = layout{protos: "api", files: map[string]string{
	"buf.yaml":     "version: v2\nmodules:\n  - path: api\n",
	"buf.gen.yaml": "version: v2\n" + goPluginV2,
}}

// TestAWrapperCompiles compiles the guide's table for a message of another module, without go mod tidy.
// It then gives the file a wrong go_package, and takes the way out that the plugin names.
func TestAWrapperCompiles(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	const file = "api/catalog/v1/wrapper.proto"
	r := newRepo(t, plainLayout)
	r.follow(r.run(".", fromCheckout))
	r.write(file, string(testkit.Value(os.ReadFile("testdata/wrapper.proto"))))
	r.run(".", "buf generate && go build ./gen/catalog/v1/catalogv1fold")

	r.write(file, strings.Replace(r.read(file), "gen/catalog/v1", "gen/v1", 1))
	if out := r.run(".", "buf generate 2>&1"); !strings.Contains(out, "package_suffix=") {
		t.Errorf("with a wrong go_package, buf generate prints %q", out)
	}
	template := r.read("buf.gen.yaml")
	foldOpt := strings.LastIndex(template, "paths=")
	r.write("buf.gen.yaml", template[:foldOpt]+"package_suffix=,"+template[foldOpt:])
	if out := r.run(".", "rm -r gen && buf generate 2>&1 && go build ./gen/..."); out != "" {
		t.Errorf("with package_suffix=, buf generate prints %q", out)
	}
}

// TestASharedAPIStaysFreeOfFold wraps a message of an API module in a table of the service's module.
func TestASharedAPIStaysFreeOfFold(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	r := newRepo(t, layout{protos: "api", goDir: "service", files: map[string]string{
		"buf.yaml":             "version: v2\nmodules:\n  - path: api\n  - path: service/proto\n",
		"api/buf.gen.yaml":     "version: v2\n" + goPluginV2,
		"service/buf.gen.yaml": "version: v2\ninputs:\n  - directory: proto\n" + goPluginV2,
		"service/proto/store/v1/store.proto": `syntax = "proto3"; package store.v1; import "shop/v1/shop.proto";
			option go_package = "example.com/repo/gen/store/v1"; message StoredItem { shop.v1.Item item = 1; }`,
	}})
	r.write("api/shop/v1/shop.proto", `syntax = "proto3"; package shop.v1;
		option go_package = "example.com/api/gen/shop/v1"; message Item { string name = 1; }`)
	r.write("api/go.mod", strings.Replace(r.read("service/go.mod"), "example.com/repo", "example.com/api", 1))
	r.run("api", "go mod tidy && buf generate && go mod tidy")
	r.run("service", "go mod edit -require example.com/api@v0.0.0 -replace example.com/api=../api && go mod tidy")
	r.run(".", "git add api")

	r.follow(r.run("service", fromCheckout))
	const file = "service/proto/store/v1/store.proto"
	r.write(file, strings.NewReplacer("import ", `import "fold/v1/options.proto"; import `,
		"StoredItem {", `StoredItem { option (fold.v1.table) = {bucket: "shop" key: "item.{item.name}"};`,
	).Replace(r.read(file)))
	r.run("service", "buf generate && go mod tidy && go build ./gen/store/v1/*fold")
	r.run("api", "buf generate && go mod tidy && go build ./...")
	if changed := r.run("api", "git ls-files --modified --others"); changed != "" {
		t.Errorf("the API module has changed:\n%s", changed)
	}
}

func TestByHandInAVendoredModule(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	_, section, _ := strings.Cut(string(testkit.Value(os.ReadFile(bufGuide))), "\n## By hand\n")
	r := newRepo(t, plainLayout)
	r.run(".", `go mod edit -replace "`+module+`=$FOLD" && go mod tidy && go mod vendor`)
	// go get would ask a proxy for fold.
	r.run(".", "go mod edit -require "+module+"@v0.0.0")
	r.run(".", strings.NewReplacer("go get", "go mod edit", "@$COMMIT", "").Replace(guideBlocks(section, "sh")[0]))
	r.run(".", `cmp api/fold/v1/options.proto "$FOLD/proto/fold/v1/options.proto" && go list -mod=vendor -deps tool`)
}
