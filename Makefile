# Needs Go, git and GNU make. Every other tool is a Go module that tools/go.mod pins; nothing is installed.

GO       ?= go
TOOL     := $(GO) tool -modfile=tools/go.mod
TIMEOUT  ?= 30m
FUZZTIME ?= 60s

GENERATED := ':(glob)**/*.pb.go' ':(glob)**/*.fold.go' ':(glob)**/*.connect.go' ':!:cmd/protoc-gen-fold/internal/testdata'
SCRATCH   := .tmp/generated

# The build tags of the tests that need programs which Go can't build. Vet and staticcheck see those too.
TAGS      := clients,clouds,monitoring,nginx,protoc

# The tables of foldvalidate's tests import a proto file that only a Go module has, so they are generated from an image.
VALIDATE  := runtime/foldvalidate/internal/validatetest
IMAGE     := .tmp/validatetest.binpb

# Each of these examples is a buf workspace of its own, with a copy of the options, so that a user can copy it.
# The tables of the releases' fixtures need one too, since their keys overlap with those of an example.
WORKSPACES := examples/flags examples/routes/tunnel internal/proof/compat/testdata
BUF_IN_DIR := $(GO) -C $$dir tool -modfile='$(CURDIR)/tools/go.mod' buf
OPTIONS    := fold/v1/options.proto

# The second tier of tests is on in every target but those of the first tier.
export FOLD_TEST_LONG := 1

# Most tests wait, so more of them run at once than a small machine has cores. `make vet` does the vetting.
JOBS      ?= 4
# The tag s3only keeps the SDKs of Google and Azure out of cmd/fold. None of its tests runs those.
TESTTAGS   = s3only,$(NO_ZSTD)
LIMITS     = -timeout $(TIMEOUT) -p $(JOBS) -parallel $(JOBS)
TESTFLAGS  = -tags $(TESTTAGS) $(LIMITS)
TIER      := $(GO) run ./internal/tools/suite/cmd/tier
LUCK       = $(GO) run ./internal/tools/luck -runs $(or $(RUNS),5) -busy $(or $(BUSY),4) -- $(TESTFLAGS)

# A race ends its process at once. Otherwise nobody would read the report of a child that a test kills later.
RACE       = CGO_ENABLED=1 GORACE=halt_on_error=1 $(GO) test -race -vet=off $(TESTFLAGS)
# make race-short runs all tests of the first packages, and some of the others.
RACE_WHOLE := ./internal/row/resident ./internal/store/rowfile ./internal/store/blockmap ./internal/follow/follower
RACE_PARTS := ./internal/proof/nodes ./runtime ./runtime/store/pebblestore

# With this tag, Pebble does not compile zstd in C, which no store uses.
NO_ZSTD := pebblegozstd

# These packages are compiled without inlining, since no test depends on their speed. modelcheck is the exception.
MODULE      := github.com/typedfold/fold
NOT_INLINED := $(addprefix $(MODULE)/,cmd/fold internal/cli internal/proof internal/testkit/rig internal/tools/samples) \
	github.com/aws github.com/Azure cloud.google.com github.com/bufbuild cel.dev/cel-go
QUICK_FLAGS := -tags=$(NO_ZSTD) -gcflags=all=-dwarf=false $(foreach p,$(NOT_INLINED),'-gcflags=$(p)/...=-dwarf=false -l') \
	-gcflags=$(MODULE)/internal/proof/modelcheck/...=-dwarf=false $(shell $(GO) env GOFLAGS)

# Pebble's only other C code calls calloc and free. On Linux, Go links that quicker by itself than through the C compiler.
LINK = $(if $(filter linux,$(shell $(GO) env GOOS)),-ldflags=-linkmode=internal)

# These targets compile with less CPU, and share what they compile. Benchmarks and releases keep Go's defaults.
QUICK := demo test test-long testtools generate checkgenerate vet lint api race race-short luck luck-long life layouts \
	partitions rollouts nginx bench-build
$(QUICK): export GOFLAGS = $(QUICK_FLAGS)
$(QUICK): export GOGC = 400

# The last release, with which make api compares.
RELEASED ?= 8a9e48cf

.DEFAULT_GOAL := help

##@ Every day

.PHONY: demo
demo: ## Show routers survive kill -9 and undo a bad change, on a NATS server inside the process
	$(GO) run ./internal/tools/demo

# The tag firsttier leaves out the files whose imports only the second tier needs, such as the SDK of AWS.
.PHONY: test
test: ## Run the first tier of tests: the library and the commands, with servers in the process
	FOLD_TEST_LONG= $(TIER) -- $(GO) test -vet=off $(LINK) -tags $(TESTTAGS),firsttier $(LIMITS)

.PHONY: test-long
test-long: testtools ## Run the second tier: clusters, killed processes, old servers, other programs, the examples, the life and long searches
	$(TIER) -long -- $(GO) test -vet=off $(LINK) $(TESTFLAGS)

.PHONY: check
check: checkgenerate vet lint ## Check generated code, formatting and proto style, and run vet and staticcheck

.PHONY: generate
generate: ## Generate code from the proto files, the plugin's golden outputs, and the generated parts of the docs
	$(TOOL) buf generate
	for dir in $(WORKSPACES); do cp proto/$(OPTIONS) $$dir/third_party/$(OPTIONS) && $(BUF_IN_DIR) generate || exit 1; done
	$(TOOL) buf generate --template internal/row/wire/internal/wiretest/buf.gen.yaml
	@mkdir -p .tmp
	$(GO) run ./$(VALIDATE)/image $(IMAGE) $(VALIDATE)/proto validatetest/v1/validatetest.proto
	$(TOOL) buf generate --template $(VALIDATE)/buf.gen.yaml --path validatetest/v1/validatetest.proto $(IMAGE)
	$(GO) test ./cmd/protoc-gen-fold/internal/foldgen -run '^Test(Golden|Matrix)$$' -update
	$(GO) run ./internal/tools/optiondoc proto docs/reference/options.md
	$(GO) test ./internal/tools/lint -run '^TestUpToDate' -update
	$(GO) test ./cmd/fold -run '^TestReferenceListsTheHelp$$' -update-reference

.PHONY: build
build: ## Compile everything
	$(GO) build ./...

.PHONY: clean
clean: ## Remove what the other targets leave behind
	rm -rf .tmp bin dist coverage.txt

.PHONY: help
help: ## Print the targets
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z-]+:.*## / { printf "  %-15s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

##@ Checks and releases

# Generates into a folder aside and compares with the files as they are now, committed or not. The golden outputs of
# the plugin and docs/reference/options.md are compared by tests.
.PHONY: checkgenerate
checkgenerate: ## Check that generated code is what the proto files give
	@rm -rf $(SCRATCH) && mkdir -p $(SCRATCH)/want $(SCRATCH)/have
	$(TOOL) buf generate --output $(SCRATCH)/want
	@for dir in $(WORKSPACES); do cmp proto/$(OPTIONS) $$dir/third_party/$(OPTIONS) \
		|| { echo "the copy of the options is old; run make generate" >&2; exit 1; }; done
	for dir in $(WORKSPACES); do $(BUF_IN_DIR) generate --output '$(CURDIR)'/$(SCRATCH)/want/$$dir || exit 1; done
	$(TOOL) buf generate --template internal/row/wire/internal/wiretest/buf.gen.yaml --output $(SCRATCH)/want
	$(GO) run ./$(VALIDATE)/image $(IMAGE) $(VALIDATE)/proto validatetest/v1/validatetest.proto
	$(TOOL) buf generate --template $(VALIDATE)/buf.gen.yaml --path validatetest/v1/validatetest.proto --output $(SCRATCH)/want $(IMAGE)
	@git ls-files --cached --others --exclude-standard -- $(GENERATED) | while read -r f; do \
		if [ -f "$$f" ]; then mkdir -p "$(SCRATCH)/have/$$(dirname "$$f")" && cp "$$f" "$(SCRATCH)/have/$$f" || exit 1; fi; done
	@git diff --no-index --exit-code $(SCRATCH)/have $(SCRATCH)/want \
		|| { echo "generated code differs from its proto files; run make generate" >&2; exit 1; }
	@rm -rf $(SCRATCH)

.PHONY: vet
vet: ## Run go vet
	$(GO) vet -tags $(TAGS),$(NO_ZSTD) ./...

.PHONY: lint
lint: ## Check formatting, proto style, and run staticcheck
	@unformatted=$$(git ls-files -z --cached --others --exclude-standard -- '*.go' | xargs -0 ls -d 2>/dev/null | xargs $$($(GO) env GOROOT)/bin/gofmt -l) \
		&& if [ -n "$$unformatted" ]; then echo "not formatted by gofmt:" >&2; echo "$$unformatted" >&2; exit 1; fi
	$(TOOL) buf lint
	for dir in $(WORKSPACES); do $(BUF_IN_DIR) lint || exit 1; done
	$(TOOL) staticcheck -tags $(TAGS),$(NO_ZSTD) ./...

.PHONY: check-cgo
check-cgo: race-short bench-build ## Run the checks that need a C compiler, which .ci/run leaves out

.PHONY: api
api: ## Check that no documented name of the last release is gone or changed; RELEASED=commit
	GO=$(GO) internal/tools/api/api.sh $(RELEASED)

.PHONY: fixture
fixture: ## Have a release write the data that make test opens from then on; RELEASED=commit
	sh internal/proof/compat/testdata/fixture.sh $(RELEASED)

# It is pinned here, since in tools/go.mod it would raise the dependencies of the other tools.
.PHONY: vuln
vuln: ## Look for known vulnerabilities in the code that is called (needs vuln.go.dev)
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

.PHONY: tidy
tidy: ## Bring both go.mod files in line with the imports
	$(GO) mod tidy
	cd tools && $(GO) mod tidy

VERSION   ?= $(shell git describe --tags --always --dirty)
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64

.PHONY: release
release: ## Build fold and nova into dist, with SBOMs and checksums; VERSION=v0.1.0, PLATFORMS=linux/amd64
	rm -rf dist
	$(GO) run ./internal/tools/release -version '$(VERSION)' $(PLATFORMS)

##@ Races, luck and coverage

.PHONY: race-short
race-short: ## Run the tests in which readers, commits, hooks and Close overlap under the race detector (needs a C compiler)
	FOLD_TEST_LONG= $(RACE) $(RACE_WHOLE)
	FOLD_TEST_LONG= $(RACE) -run 'Close|Reader|Concurrent|WholeBatches|FirstList|^TestWatch|Follow' $(RACE_PARTS)

# The models' searches take very long under the detector, and call only pure functions of the product.
# The life runs alone, since its nodes must answer in time.
.PHONY: race
race: testtools ## Run both tiers, without the models, under the race detector (needs a C compiler)
	$(RACE) -timeout 90m $$($(GO) list ./... | grep -v -e /modelcheck/models -e '/proof/life$$')
	$(RACE) ./internal/proof/life

.PHONY: luck
luck: ## Run the first tier RUNS (5) times beside BUSY (4) busy loops, and print the rate of each failure; ONLY=./runtime/fleet
	FOLD_TEST_LONG= $(LUCK) -tags $(TESTTAGS),firsttier $(or $(ONLY),$$($(TIER)))

.PHONY: luck-long
luck-long: testtools ## The same for the second tier; with ONLY, for both tiers of those packages
	tests=$(if $(ONLY),'$(ONLY)',$$($(TIER) -long)) && $(LUCK) $$tests

.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZTIME (60s)
	@git ls-files --cached --others --exclude-standard -- '*_test.go' | xargs grep -l '^func Fuzz' | sort | while read -r f; do \
		for target in $$(sed -n 's/^func \(Fuzz[A-Za-z0-9_]*\).*/\1/p' "$$f"); do \
			echo "./$$(dirname "$$f") $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) "./$$(dirname "$$f")" </dev/null || exit 1; \
		done; done

.PHONY: cover
cover: testtools ## Run both tiers and print each function's coverage
	$(GO) test -timeout $(TIMEOUT) -coverpkg=./runtime/...,./internal/...,./cmd/... -coverprofile=coverage.txt ./...
	$(GO) tool cover -func=coverage.txt

##@ Models and faults

.PHONY: models
models: ## Visit every state of the models and judge their properties
	$(GO) run ./internal/proof/modelcheck/cmd/models

.PHONY: models-deep
models-deep: ## The same with the models that take long
	$(GO) run ./internal/proof/modelcheck/cmd/models -deep

.PHONY: mutants
mutants: ## Check that the models catch each of their mutations
	$(GO) run ./internal/proof/modelcheck/cmd/models -mutants

# The test binary runs by itself, so that its sum is the last line.
.PHONY: dst
dst: dst-binary ## Play all fault schedules, with their counts; make test-long plays one in 19
	cd internal/proof/dst && ../../../.tmp/dst.test -test.run '^TestSchedules$$' -test.timeout $(TIMEOUT) -every 1

.PHONY: dst-deep
dst-deep: dst-binary ## The same with every pair of faults in every combination, and more: over two million schedules
	cd internal/proof/dst && ../../../.tmp/dst.test -test.run '^TestSchedules$$' -test.timeout 8h -every 1 -deep

.PHONY: random-deep
random-deep: testtools ## Run many more random schedules, kills, nodes, owned rows and incidents than make test-long does
	$(GO) test -timeout $(TIMEOUT) -run '^TestRandomSchedules$$' ./internal/proof/following -fold.schedules 1000
	$(GO) test -timeout $(TIMEOUT) -run '^TestKilledAtAnyMoment$$' ./internal/proof/publishing -fold.kills 400
	$(GO) test -timeout $(TIMEOUT) -run '^TestManyNodesCauseOneExportAndTakeTurns$$' ./internal/proof/healing -fold.nodes 1000
	$(GO) test -timeout $(TIMEOUT) -run '^TestKilledOwner$$' ./internal/proof/owners -fold.rows 10000
	INCIDENTS=$(or $(INCIDENTS),20) $(GO) test -timeout 2h -run '^TestIncidents$$' -parallel 12 ./internal/proof/drill
	INCIDENTS=$(or $(INCIDENTS),200) $(GO) test -timeout 2h -run '^TestIncidentsWithRecover$$' -parallel 24 ./internal/proof/drill

.PHONY: rollouts
rollouts: ## Replace nodes on a bucket that evicts, through seeded faults, and judge every row; SEED=0 is the first of SEEDS=200
	$(GO) test -timeout 2h -run '^TestRollouts$$' ./internal/proof/eviction -fold.rollout $(or $(SEED),0) -fold.rollouts $(or $(SEEDS),200)

.PHONY: crash
crash: ## Cut the power, kill processes and damage files under the stores and artifacts, far more than the tests do
	$(GO) build -o .tmp/crash ./internal/proof/crash
	.tmp/crash

.PHONY: life
life: ## Run every feature at once on three nats-servers and ten nodes, through seeded events, and judge the guarantees; SEED=n, TIME=80s
	$(GO) build -o .tmp/life ./internal/proof/life/cmd/life
	.tmp/life -seed $(or $(SEED),1) -time $(or $(TIME),80s)

.PHONY: life-mutants
life-mutants: ## Check that a life catches a planted fault for each guarantee; ONLY=lease,trim
	$(GO) run ./internal/proof/life/cmd/mutants -only '$(ONLY)' -jobs $(JOBS)

.PHONY: layouts
layouts: ## Check the manual's table and the costs in each layout of servers, and writes during maintenance; ONLY=mirror/put, FLAGS=-update
	$(GO) test -vet=off $(TESTFLAGS) -count 1 -run '^TestLayouts$$/$(ONLY)' ./internal/proof/layouts $(FLAGS)
ifeq ($(filter-out maintenance,$(ONLY)),)
	$(GO) test -vet=off $(TESTFLAGS) -count 1 -v -run '^TestMaintenance$$' ./internal/proof/layouts -all-events
endif

.PHONY: stream-chaos
stream-chaos: ## Kill, stall and cut three nats-servers and three nova nodes under load, and judge the log; SEED=n, TIME=2m
	$(GO) build -o .tmp/streamchaos ./internal/proof/streamchaos/cmd/streamchaos
	.tmp/streamchaos -seed $(or $(SEED),1) -time $(or $(TIME),2m)

.PHONY: partitions
partitions: ## Heal partitions of three nats-servers in different orders, and judge every answer; SEED=n, TIME=80s, WORKLOAD=fenced, HEAL=reset, SERVER=2.10.27
	$(GO) build -o .tmp/partitions ./internal/proof/partitions/cmd/partitions
	.tmp/partitions -seed $(or $(SEED),1) -time $(or $(TIME),80s) -workload '$(WORKLOAD)' -heal '$(HEAL)' -server '$(SERVER)'

##@ Other versions and programs

.PHONY: servers
servers: newest-client ## Run the TestServers tests on every minor version of nats-server; NATS_VERSIONS=2.12.4 for others
	NATS_VERSIONS=$(or $(NATS_VERSIONS),all) $(GO) run ./internal/testkit/natstest/cmd/servers
	NATS_VERSIONS=$(or $(NATS_VERSIONS),all) $(GO) test -timeout $(TIMEOUT) -run '^TestServers' $$(git grep -l --untracked '^func TestServers' -- '*_test.go' | sed 's,^,./,; s,/[^/]*$$,,' | sort -u)

.PHONY: newest-client
newest-client: ## Run the connection's tests with the newest nats.go; NATS_GO=main for another version
	@mkdir -p .tmp/newest-client
	cp go.mod go.sum .tmp/newest-client
	$(GO) get -modfile=.tmp/newest-client/go.mod github.com/nats-io/nats.go@$(or $(NATS_GO),latest)
	$(GO) test -modfile=.tmp/newest-client/go.mod -mod=mod -timeout $(TIMEOUT) ./internal/nats/natsdial ./internal/nats/hedge
	$(GO) test -modfile=.tmp/newest-client/go.mod -mod=mod -timeout $(TIMEOUT) ./runtime/natskv \
		-run "$$(sed -n 's/^func \(Test[^(]*\).*/^\1$$/p' $(patsubst %,runtime/natskv/%_test.go,background connect dialerror) | paste -sd'|' -)"

.PHONY: test-clouds
test-clouds: ## Run the object stores' tests against emulators of GCS and Azure (needs node and npm)
	@mkdir -p .tmp/clouds
	GOBIN=$(CURDIR)/.tmp/clouds CGO_ENABLED=0 $(GO) install github.com/fsouza/fake-gcs-server@v1.56.1
	npm install --prefix .tmp/clouds --no-audit --no-fund azurite@3.35.0
	FAKE_GCS_SERVER=$(CURDIR)/.tmp/clouds/fake-gcs-server AZURITE_BLOB=$(CURDIR)/.tmp/clouds/node_modules/.bin/azurite-blob \
		$(GO) test -tags clouds -timeout $(TIMEOUT) ./runtime/artifact/objects/gcs ./runtime/artifact/objects/azure

.PHONY: test-clients
test-clients: ## Run the snippets of docs/guides/adopting.md with nats-py, nats.js and the nats command (needs pip and npm)
	$(GO) build -o .tmp/clients/bin/nats -modfile=tools/go.mod github.com/nats-io/natscli/nats
	python3 -m pip install --quiet --upgrade --target .tmp/clients/python nats-py==2.16.0
	npm install --prefix .tmp/clients --no-audit --no-fund @nats-io/transport-node@3.4.0 @nats-io/kv@3.4.0
	$(GO) test -tags clients -count 1 -run '^TestClients$$' ./examples/adopt

.PHONY: protoc
protoc: ## Generate a user's workspace with an installed protoc (32 or newer), compile it and run it
	@command -v "$${PROTOC:-protoc}" >/dev/null || { echo "protoc is not installed; PROTOC can say where it is" >&2; exit 1; }
	$(GO) test -tags protoc -count 1 -run '^TestProtoc$$' ./cmd/protoc-gen-fold

.PHONY: nginx
nginx: ## Run the guide's sample of Render against an installed nginx
	@command -v nginx >/dev/null || { echo "nginx is not installed, or is not in PATH" >&2; exit 1; }
	$(GO) test -tags nginx,$(NO_ZSTD) -count 1 -run '^TestNginx' ./internal/tools/samples

.PHONY: monitoring
monitoring: ## Check the metrics, alerts, board and a fold's page (needs prometheus, promtool and chromium); SCREENSHOTS=/dir
	$(GO) test -tags monitoring -count 1 -timeout $(TIMEOUT) ./internal/proof/monitoring

##@ Benchmarks

# The benchmarks run on Linux, and print Markdown. FLAGS=-help lists the flags of one.
BENCH := ./internal/tools/bench

# The peers. None of them is in go.mod, so that no user depends on them.
ETCD_VERSION := v3.7.4
ETCD         := .tmp/etcd/$(ETCD_VERSION)/etcd
READ_PEERS   := go.etcd.io/bbolt@v1.5.0 github.com/PowerDNS/lmdb-go@v1.9.3 github.com/cilium/statedb@v0.9.5
WITH_ETCD    := GO=$(GO) $(BENCH)/with-peers.sh etcd go.etcd.io/etcd/client/v3@$(ETCD_VERSION)
WITH_READS   := GO=$(GO) CGO_ENABLED=1 $(BENCH)/with-peers.sh reads '$(READ_PEERS)'
STATICCHECK   = "$$($(TOOL) -n staticcheck)"

# One runs after the other, also with make -j.
.PHONY: bench
bench: ## Run the benchmarks that need only Go
	$(MAKE) ordinary-bench
	$(MAKE) pod-bench
	$(MAKE) write-bench
	$(MAKE) etcd-bench
	$(MAKE) stream-bench

.PHONY: ordinary-bench
ordinary-bench: bench-programs ## Measure a node on a day without faults beside WatchAll; FLAGS='-rows 10000'
	.tmp/bench/ordinary $(FLAGS)

.PHONY: pod-bench
pod-bench: bench-programs ## Measure the memory of a node in a small pod; FLAGS='-rows 200000 -pad 4000'
	.tmp/bench/pod $(FLAGS)

.PHONY: scale-bench
scale-bench: bench-programs ## Measure the life of a large fold; FLAGS='-rows 50000000 -timeout 3h'
	.tmp/bench/scale $(FLAGS)

.PHONY: peers
peers: bench-programs ## Measure a node beside slipstream (needs Rust, clang and libclang)
	$(BENCH)/ordinary/slipstream/build.sh .tmp/peers
	.tmp/bench/ordinary -short -sides fold,rocksdb,fjall -rows 1000000 -rounds 2 $(FLAGS)

.PHONY: read-bench
read-bench: bench-programs ## Measure Get, lookups and lists beside LMDB, bbolt and StateDB (needs a C compiler)
	$(WITH_READS) $(GO) build -o .tmp/bench/reads
	.tmp/bench/reads $(FLAGS)

.PHONY: write-bench
write-bench: bench-programs ## Measure each kind of write from 1, 4 and 32 callers; FLAGS='-modes fence -rtt 50ms'
	.tmp/bench/writes $(FLAGS)

.PHONY: etcd-bench
etcd-bench: bench-programs $(ETCD) ## Measure elections, locks, sessions, writes and batches beside etcd; FLAGS='-only writes'
	$(WITH_ETCD) $(GO) build -o .tmp/bench/etcd
	.tmp/bench/etcd -etcd $(ETCD) $(FLAGS)

.PHONY: stream-bench
stream-bench: bench-programs ## Measure streams and projections beside bare JetStream
	.tmp/bench/streams $(FLAGS)

.PHONY: bench-build
bench-build: ## Compile and check the benchmarks that need other modules (needs a C compiler)
	$(WITH_READS) $(GO) vet
	$(WITH_READS) $(STATICCHECK)
	$(WITH_ETCD) $(GO) vet
	$(WITH_ETCD) $(STATICCHECK)

.PHONY: bench-programs
bench-programs: ## Compile nats-server and the benchmarks that need no other module, into .tmp/bench
	$(GO) build -o .tmp/bench/ $(BENCH)/... github.com/nats-io/nats-server/v2

$(ETCD):
	@mkdir -p $(@D)
	echo 'module etcd' >$(@D)/go.mod
	$(GO) -C $(@D) get go.etcd.io/etcd/server/v3@$(ETCD_VERSION)
	$(GO) -C $(@D) build -o etcd go.etcd.io/etcd/server/v3

##@ Steps of other targets

.PHONY: testtools
testtools: ## Compile the programs that the second tier runs, so that no test waits for it
	$(GO) run ./internal/testkit/natstest/cmd/servers
	NATS_VERSIONS=2.12.0,2.12.1,2.15.3 $(GO) run ./internal/testkit/natstest/cmd/servers
	$(GO) build -o .tmp/nats -modfile=tools/go.mod github.com/nats-io/natscli/nats
	$(TOOL) buf --version
	$(GO) build -modfile=tools/go.mod -ldflags='-s -w' -buildvcs=false -o .tmp/versitygw github.com/versity/versitygw/cmd/versitygw

.PHONY: dst-binary
dst-binary: ## Compile the fault schedules
	$(GO) test -c -o .tmp/dst.test ./internal/proof/dst
