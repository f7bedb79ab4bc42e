package lint

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testKits are packages for tests: of this repository, and of those who write an adapter or a store.
var testKits = []string{
	"foldtest", "runtime/kv/kvtest", "runtime/store/storetest", "runtime/artifact/objects/objectstest",
	"internal/testkit", "internal/row/wire/internal/wiretest", "internal/tools/lint",
	validateTest,
}

// validateTest has the tables of foldvalidate's tests.
const validateTest = "runtime/foldvalidate/internal/validatetest"

// lower are the packages of the module that each package may depend on, directly or not. Imports go one way:
// protocol, kv, store, then artifact and repair, then the runtime, then generated code. A path that ends in "/*" is for
// every package in that folder that has no line of its own.
var lower = map[string][]string{
	"gen/go/fold/v1":          {},
	"gen/go/nova/v1":          {},
	"gen/go/nova/v1/*":        {"gen/go/nova/v1"},
	"internal/nova":           {},
	"internal/nova/frame":     {"internal/nova"},
	"internal/sys/*":          {},
	"internal/nova/rpcerr":    {"gen/go/nova/v1", "internal/nova"},
	"internal/nova/jslog":     streamLog,
	"internal/nova/reader":    streamLog,
	"internal/nova/sequencer": streamLog,
	"internal/nova/node":      append([]string{"internal/nova/sequencer", "internal/nova/reader"}, streamLog...),
	"client":                  {"internal/sys/elect", "internal/nats/pace", "runtime/protocol", "gen/go/nova/v1", "gen/go/nova/v1/novav1connect", "internal/nova", "internal/nova/rpcerr"},
	"server": append([]string{
		"gen/go/nova/v1", "gen/go/nova/v1/novav1connect", "internal/nats/lifeline", "internal/nats/natsdial", "internal/nova/rpcerr",
		"internal/nova/node", "internal/nova/sequencer", "internal/nova/reader", "internal/sys/textin", "internal/sys/statuspage",
	}, streamLog...),
	"internal/cli":               {},
	"internal/nats/natsdial":     {},
	"internal/nats/jsapi":        {},
	"internal/fold/eviction":     {"runtime/kv", "runtime/protocol"},
	"internal/fold/firstfence":   {"runtime/kv", "runtime/protocol"},
	"internal/natsperm":          sideBuckets,
	"internal/nats/side":         sideBuckets,
	"internal/machine":           {"runtime/kv", "runtime/protocol"},
	"internal/fold/expiry":       {"runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/nats/outage":       {},
	"internal/nats/pace":         {},
	"internal/fold/task":         {},
	"internal/fold/badrow":       {},
	"internal/fold/restart":      {"runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/fold/settle":       {"runtime/protocol"},
	"internal/fold/whole":        {"internal/fold/settle", "internal/nats/pace", "runtime/kv", "runtime/protocol"},
	"internal/fold/served":       {"runtime/kv", "runtime/protocol"},
	"internal/fold/trim":         {"internal/nats/pace", "runtime/kv", "runtime/protocol"},
	"internal/fold/reconcile":    {},
	"internal/fold/follower":     {"internal/fold/trim", "internal/fold/badrow", "internal/fold/served", "internal/fold/settle", "internal/fold/whole", "internal/fold/eviction", "internal/fold/expiry", "internal/nats/pace", "internal/machine", "internal/store/turns", "runtime/repair", "runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/nats/pullbudget":   {},
	"internal/sys/elect":         {"internal/nats/pace", "runtime/protocol"},
	"internal/fold/owners":       {"internal/fold/trim", "internal/fold/roles", "internal/fold/firstfence", "internal/sys/elect", "internal/nats/pace", "runtime/kv", "runtime/protocol"},
	"internal/fold/bulk":         {"runtime/kv", "runtime/protocol"},
	"internal/fold/plan":         belowPlan,
	"internal/row/pattern":       {},
	"internal/row/resident":      {},
	"internal/row/rowcodec":      belowRowCodec,
	"internal/fold/journal":      append([]string{"internal/row/derive", "internal/fold/plan"}, belowPlan...),
	"internal/row/index":         append([]string{"internal/row/resident", "internal/row/rowcodec"}, belowRowCodec...),
	"internal/cli/infer":         append([]string{"internal/row/rowcodec", "internal/cli", "internal/sys/textin"}, belowRowCodec...),
	"internal/row/derive":        append([]string{"internal/row/rowcodec"}, belowRowCodec...),
	"internal/row/migrate":       append([]string{"internal/row/derive", "internal/row/resident", "internal/row/index", "internal/row/rowcodec"}, belowRowCodec...),
	"internal/projection":        append([]string{"internal/row/rowcodec", "runtime/repair", "internal/row/vocabulary"}, belowRowCodec...),
	"internal/row/vocabulary":    {},
	"internal/store/turns":       {},
	"internal/row/wire":          {},
	"internal/row/secret":        {},
	"runtime/protocol":           {},
	"runtime/keyenc":             {},
	"runtime/kv":                 {"runtime/protocol"},
	"runtime/kv/kvtest":          {"internal/fold/trim", "internal/nats/pace", "internal/fold/firstfence", "runtime/kv", "runtime/protocol"},
	"runtime/schema":             {"runtime/keyenc", "gen/go/fold/v1"},
	"runtime/natskv":             {"internal/fold/bulk", "internal/fold/trim", "internal/fold/settle", "internal/fold/firstfence", "internal/fold/eviction", "internal/nats/lifeline", "internal/nats/natsdial", "internal/nats/pace", "internal/nats/jsapi", "internal/natsperm", "internal/nats/pullbudget", "runtime/kv", "runtime/protocol"},
	"runtime/lease":              {"runtime/kv", "runtime/protocol"},
	"runtime/store":              {"runtime/kv", "runtime/protocol"},
	"runtime/store/storetest":    {"runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/store/layout":      {"runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/store/erase":       {"runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/store/logstore":     {"internal/store/erase", "runtime/store", "runtime/kv", "runtime/protocol"},
	"internal/store/rowfile":     {"runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/store/pebblestore":  {"internal/store/erase", "internal/store/rowfile", "internal/store/turns", "runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/store/*":            {"runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/artifact":           {"internal/store/erase", "runtime/artifact/objects", "runtime/repair", "runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/artifact/transport": {"internal/store/erase", "runtime/artifact", "runtime/artifact/objects", "runtime/repair", "runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime/artifact/rounds": {
		"runtime/artifact/transport", "runtime/lease", "internal/store/erase",
		"runtime/artifact", "runtime/artifact/objects", "runtime/repair", "runtime/store", "runtime/kv", "runtime/protocol",
	},
	"runtime/artifact/objects":              {},
	"runtime/artifact/objects/*":            {"runtime/artifact/objects", "runtime/artifact/objects/blobstore"},
	"runtime/artifact/objects/natsstore":    {"runtime/artifact/objects", "internal/natsperm", "internal/nats/jsapi"},
	"runtime/repair":                        {"internal/fold/eviction", "runtime/store", "runtime/kv", "runtime/protocol"},
	"runtime":                               belowRuntime,
	validateTest:                            {},
	validateTest + "/image":                 {"gen/go/fold/v1"},
	validateTest + "/gen/validatetest/v1":   {"gen/go/fold/v1"},
	validateTest + "/gen/validatetest/v1/*": append([]string{"runtime", validateTest + "/gen/validatetest/v1"}, belowRuntime...),
	"runtime/foldprom":                      belowMetrics,
	"runtime/foldhttp":                      append([]string{"runtime/foldprom", "internal/node/problem", "internal/sys/statuspage", "internal/sys/unixsock"}, belowMetrics...),
	"internal/sys/buildinfo":                {},
	"runtime/fleet": append([]string{
		"runtime", "runtime/natskv", "internal/node/problem", "internal/sys/buildinfo", "internal/sys/statuspage",
		"internal/nats/lifeline", "internal/nats/natsdial", "internal/natsperm", "internal/nats/jsapi", "internal/nats/pullbudget",
	}, belowRuntime...),
	"internal/node/place": append([]string{
		"runtime/foldhttp", "runtime/foldprom", "runtime/store/pebblestore", "internal/store/rowfile",
		"internal/node/problem", "internal/sys/statuspage", "internal/sys/unixsock",
	}, belowMetrics...),
	"runtime/foldstream": append([]string{"runtime", "client", "gen/go/nova/v1", "gen/go/nova/v1/novav1connect", "internal/nova", "internal/nova/rpcerr"}, belowRuntime...),
	"runtime/*":          append([]string{"runtime"}, belowRuntime...),
}

// anywhere are the packages that every package but a pure one may depend on.
var anywhere = []string{"internal/sys/buildinfo", "internal/fold/condition", "internal/row/pattern", "internal/row/secret", "internal/fold/task", "internal/nats/outage", "internal/nats/pace", "internal/sys/backoff", "internal/sys/disk"}

// sideBuckets is package side and what it depends on. It comes with natsperm, which takes the buckets' names from it.
var sideBuckets = []string{"internal/nats/side", "internal/nats/jsapi", "internal/nats/pace", "runtime/kv", "runtime/protocol"}

// streamLog is jslog and what it depends on.
var streamLog = []string{"internal/sys/elect", "internal/nats/pace", "internal/nova/jslog", "internal/nova/frame", "internal/nova", "internal/nats/jsapi", "internal/natsperm", "internal/nats/pullbudget", "runtime/protocol"}

var belowRowCodec = []string{"gen/go/fold/v1", "internal/row/wire", "runtime/keyenc", "runtime/schema", "runtime/store", "runtime/kv", "runtime/protocol"}

var belowPlan = append([]string{
	"internal/fold/bulk", "internal/row/index", "internal/row/resident", "internal/row/rowcodec",
	"internal/fold/owners", "internal/fold/trim", "internal/fold/roles", "internal/fold/firstfence", "internal/sys/elect", "internal/nats/pace",
}, belowRowCodec...)

var belowRuntime = []string{
	"internal/fold/plan", "internal/fold/bulk",
	"internal/store/erase", "internal/fold/trim", "internal/fold/reconcile", "internal/row/derive",
	"internal/fold/badrow", "internal/fold/restart", "internal/fold/roles", "internal/row/vocabulary",
	"internal/fold/owners", "internal/fold/firstfence", "internal/sys/elect",
	"internal/row/index", "internal/fold/journal", "internal/row/migrate", "internal/projection", "internal/row/resident", "internal/row/rowcodec",
	"gen/go/fold/v1", "internal/fold/served", "internal/fold/settle", "internal/fold/whole", "internal/fold/follower", "internal/fold/eviction", "internal/fold/expiry", "internal/nats/pace", "internal/machine", "internal/store/turns", "internal/row/wire", "runtime/keyenc", "runtime/protocol", "runtime/kv",
	"runtime/schema", "runtime/store", "runtime/artifact", "runtime/artifact/objects", "runtime/repair",
}

var belowMetrics = append([]string{"runtime", "internal/sys/buildinfo", "runtime/artifact/rounds", "runtime/artifact/transport", "runtime/lease"}, belowRuntime...)

// cloudStores are the packages of object stores. Only they may pull in Go CDK and cloud SDKs; a main imports those that
// it opens.
var cloudStores = []string{
	"runtime/artifact/objects/blobstore", "runtime/artifact/objects/s3", "runtime/artifact/objects/gcs", "runtime/artifact/objects/azure",
}

// validators are the packages that judge values by rules in CEL. Only they may pull it in.
var validators = []string{"runtime/foldvalidate"}

func lowerOf(p string) (allowed []string, ok bool) {
	if allowed, ok = lower[p]; !ok {
		allowed, ok = lower[path.Dir(p)+"/*"]
	}
	return allowed, ok
}

func TestImportsGoOneWay(t *testing.T) {
	for at, p := range packages(t) {
		allowed, ok := lowerOf(at)
		if !ok && under(at, "runtime", "gen") {
			t.Errorf("%s has no line in this test that says what it may import", at)
		}
		if ok {
			report(t, upward(p, allowed))
		}
	}
}

// upward returns the forbidden dependencies of p within the module.
func upward(p *pkg, allowed []string) (problems []string) {
	if slices.Contains(allowed, "internal/natsperm") {
		allowed = slices.Concat(allowed, sideBuckets)
	}
	if slices.Contains(allowed, "runtime/repair") {
		allowed = slices.Concat(allowed, lower["runtime/repair"])
	}
	if slices.Contains(allowed, "runtime/store") { // layout says what is in a store
		allowed = slices.Concat(allowed, []string{"internal/store/layout"})
	}
	for _, dep := range p.Deps {
		if d, own := inModule(dep); own && !slices.Contains(allowed, d) && !slices.Contains(anywhere, d) {
			problems = append(problems, fmt.Sprintf("%s depends on %s; it may depend on %v", p.ImportPath, d, allowed))
		}
	}
	return problems
}

func TestKernelsArePure(t *testing.T) {
	own := packages(t)
	report(t, impure(own["runtime/protocol"], append([]string{"time"}, system...)))
	// The machine has durations, so it imports time; it never asks what time it is.
	machine := own["internal/machine"]
	report(t, impure(machine, system))
	for _, name := range machine.GoFiles {
		file := "internal/machine/" + name
		report(t, clockCalls(file, read(t, file)))
	}
}

// system lists the packages that a pure function must not use.
var system = []string{"context", "io", "log", "math/rand", "net", "os", "runtime", "sync", "syscall", "unsafe", module + "/internal/sys"}

// impure returns the banned packages that p imports directly.
func impure(p *pkg, banned []string) (problems []string) {
	for _, i := range p.Imports {
		if under(i, banned...) {
			problems = append(problems, fmt.Sprintf("%s imports %s; it takes values and returns values", p.ImportPath, i))
		}
	}
	return problems
}

var clock = regexp.MustCompile(`\btime\.(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)\b`)

func clockCalls(file, text string) (problems []string) {
	for _, call := range clock.FindAllString(text, -1) {
		problems = append(problems, fmt.Sprintf("%s uses %s; time is an input of the machine", file, call))
	}
	return problems
}

func TestGeneratedCodeImportsTheRuntimeOnly(t *testing.T) {
	own := packages(t)
	messages := func(p *pkg) bool {
		return p != nil && slices.ContainsFunc(p.GoFiles, func(f string) bool { return strings.HasSuffix(f, ".pb.go") })
	}
	checked := 0
	for _, p := range own {
		if !hasGenerated(p) {
			continue
		}
		checked++
		allowed := []string{"runtime"}
		if slices.Contains([]string{"ledgerv1fold", "shopv1fold", "spelledv1fold", "tallyv1fold"}, p.Name) { // they declare streams
			allowed = append(allowed, "runtime/foldstream", "client")
		}
		for _, i := range p.Imports {
			if d, inside := inModule(i); inside && !slices.Contains(allowed, d) && !messages(own[d]) {
				t.Errorf("%s imports %s; generated code imports the runtime and messages", p.ImportPath, d)
			}
		}
	}
	if checked == 0 {
		t.Error("no package with generated code was found")
	}
}

func hasGenerated(p *pkg) bool {
	return slices.ContainsFunc(p.GoFiles, func(f string) bool { return strings.HasSuffix(f, ".fold.go") })
}

// foreign are import paths, whole or the beginning of one, that a user's binary must not get from a package of ours.
var foreign = map[string][]string{
	"a server":         {"github.com/nats-io/nats-server"},
	"a terminal":       {"golang.org/x/term", "charm.land", "github.com/charmbracelet", "github.com/jedib0t/go-pretty", "github.com/mattn/go-isatty", "github.com/fatih/color", "github.com/schollz/progressbar", "github.com/vbauerster/mpb"},
	"a command line":   {"github.com/spf13", "github.com/urfave/cli", "github.com/alecthomas/kong", "github.com/choria-io/fisk", "github.com/nats-io/natscli", "github.com/knadh/koanf"},
	"a cloud SDK":      {"cloud.google.com/go", "github.com/aws", "github.com/Azure", "github.com/googleapis", "google.golang.org/api", "github.com/minio/minio-go", "gocloud.dev"},
	"tests":            {"testing", "pgregory.net/rapid", "github.com/stretchr/testify", "github.com/google/go-cmp", "github.com/cockroachdb/datadriven"},
	"CEL":              {"buf.build/go", "buf.build/gen", "cel.dev/cel-go", "github.com/google/cel-go", "github.com/antlr4-go"},
	"a code generator": {"github.com/dave/jennifer", "github.com/bufbuild/protocompile", "golang.org/x/tools", "google.golang.org/protobuf/compiler"},
}

func TestUsersGetNoForeignWeight(t *testing.T) {
	banned := maps.Clone(foreign)
	for _, kit := range testKits {
		banned["tests"] = append(banned["tests"], module+"/"+kit)
	}
	checked := 0
	for at, p := range packages(t) {
		if forUsers(at, p) {
			checked++
			report(t, heavy(p, bannedFor(at, banned)))
		}
	}
	if checked < 10 {
		t.Errorf("only %d packages were checked", checked)
	}
}

// TestServerUsesOnlyTheNode checks direct imports. The table above must allow what the node itself depends on.
func TestServerUsesOnlyTheNode(t *testing.T) {
	for _, path := range packages(t)["server"].Imports {
		if name, ok := strings.CutPrefix(path, module+"/internal/nova/"); ok && !slices.Contains([]string{"node", "rpcerr"}, name) {
			t.Errorf("server imports %s; it must reach streams through package node", path)
		}
	}
}

// TestMetricsAreHooks: a server only reports events, and package novametrics turns them into metrics.
func TestMetricsAreHooks(t *testing.T) {
	for _, dep := range packages(t)["server"].Deps {
		if under(dep, "github.com/prometheus") {
			t.Errorf("server pulls in %s", dep)
		}
	}
}

func TestTheRootPackageHasNoStreamClient(t *testing.T) {
	report(t, heavy(packages(t)["."], map[string][]string{"streams": {module + "/client", "connectrpc.com"}}))
}

func TestRuntimeHasNoMetricsOrHTTP(t *testing.T) {
	report(t, heavy(packages(t)["runtime"], map[string][]string{"foldprom": {"github.com/prometheus"}, "foldhttp": {"net/http", "html/template"}}))
}

func bannedFor(at string, banned map[string][]string) map[string][]string {
	banned = maps.Clone(banned)
	if slices.Contains(cloudStores, at) {
		delete(banned, "a cloud SDK")
	}
	if slices.Contains(validators, at) {
		delete(banned, "CEL")
	}
	return banned
}

// forUsers reports whether a user's binary imports the package. The examples' generated code represents a user's own.
func forUsers(at string, p *pkg) bool {
	if under(at, testKits...) || p.Name == "main" {
		return false
	}
	return at == "." || under(at, "runtime", "gen", "client", "proto") || hasGenerated(p)
}

func heavy(p *pkg, banned map[string][]string) (problems []string) {
	for _, dep := range p.Deps {
		for what, paths := range banned {
			if under(dep, paths...) {
				problems = append(problems, fmt.Sprintf("%s pulls in %s, which is for %s", p.ImportPath, dep, what))
			}
		}
	}
	return problems
}

// TestImportRulesCatchViolations runs each rule on a package that breaks it.
func TestImportRulesCatchViolations(t *testing.T) {
	p := &pkg{
		ImportPath: module + "/runtime/kv",
		Imports:    []string{"net/netip", "strings"},
		Deps:       []string{"strings", "testing", module + "/runtime", "github.com/nats-io/nats-server/v2/server", "cel.dev/cel-go/cel"},
	}
	for name, got := range map[string][]string{
		"upward": upward(p, lower["runtime/kv"]),
		"impure": impure(p, system),
		"clock":  clockCalls("x.go", "t := time.Now().Add(time.Second)"),
	} {
		if len(got) != 1 {
			t.Errorf("%s finds %q, not one problem", name, got)
		}
	}
	if got := heavy(p, foreign); len(got) != 3 {
		t.Errorf("heavy finds %q, not three problems", got)
	}
	if got := heavy(p, bannedFor("runtime/foldvalidate", foreign)); len(got) != 2 {
		t.Errorf("heavy finds %q of a validator, not two problems", got)
	}
}

func report(t *testing.T, problems []string) {
	t.Helper()
	for _, p := range problems {
		t.Error(p)
	}
}
