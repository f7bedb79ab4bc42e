//go:build unix

package tutorial

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

const schemaWithRules = `syntax = "proto3";
package feature_flags.v1;
import "buf/validate/validate.proto";
import "fold/v1/options.proto";
option go_package = "example.com/edge/gen/feature_flags/v1;featureflagsv1";
option (fold.v1.file) = {bucket: "feature-flags"};

message Flag {
  option (fold.v1.table) = {key: "flag.{name}" validate: true};
  string name = 1;
  string value = 2 [(buf.validate.field).string.max_len = 5];
}
`

const programWithRules = `package main

//go:generate go tool protoc-gen-fold generate

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	flagsv1 "example.com/edge/gen/feature_flags/v1"
	"example.com/edge/gen/feature_flags/v1/featureflagsv1fold"
	"github.com/typedfold/fold"
	"github.com/typedfold/fold/runtime/foldvalidate"
)

func main() {
	ctx := context.Background()
	nc, err := fold.Connect(ctx, os.Getenv("EDGE_NATS"))
	check(err)
	validator, err := foldvalidate.New(&flagsv1.Flag{})
	check(err)
	db, err := fold.Open(ctx, nc, "data", featureflagsv1fold.FeatureFlags, func(c *fold.Config) { c.Validator = validator })
	check(err)
	defer db.Close()
	_, err = db.Tables.Flag.Put(ctx, &flagsv1.Flag{Name: "checkout.v2", Value: "on"})
	check(err)
	_, err = db.Tables.Flag.Put(ctx, &flagsv1.Flag{Name: "checkout.v2", Value: "too long"})
	rejection, ok := errors.AsType[*fold.Rejection](err)
	if !ok {
		log.Fatal("no rejection: ", err)
	}
	fmt.Println(rejection.Code, rejection.Field)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
`

// TestOwnNamesAndValidation starts a project with a user's names. It then adds a rule as the guide to schemas says.
func TestOwnNamesAndValidation(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	next := []string{"Next...", "  nats-server ...", "  go run . hello", "To use another server, export its URL as ..._NATS."}
	play(t, stableDir(t), []step{
		{commands: "mkdir edge && cd edge\n" + fromCheckout + " --bucket feature-flags --table Flag", prints: next},
		{commands: "nats-server -js -sd nats -a 127.0.0.1 -p 14222 & NATS=$!"},
		{commands: "export FEATURE_FLAGS_NATS=$EDGE_NATS\ngo run . hello", prints: []string{"flag.first true hello"}},

		{commands: "go tool protoc-gen-fold add-validate\nbuf lint"},
		{file: "proto/feature_flags/v1/flag.proto", text: schemaWithRules},
		{file: "main.go", text: programWithRules},
		{commands: "go generate\ngo mod tidy\ngo run .", prints: []string{"VALIDATION value"}},

		// As after an upgrade, the schema uses an option that the project's copy lacks.
		{commands: `grep -v 'bool validate = ' third_party/fold/v1/options.proto >old && mv old third_party/fold/v1/options.proto`},
		{commands: "if buf generate 2>/dev/null; then exit 1; fi\ngo generate\nbuf generate"},

		// The generator changes both of these names: the table is K8SPod in Go, and the schema is K8SPodTable_.
		{commands: fromCheckout + "/odd --bucket k8-s-pod-table --table K8sPod\ngo list -export ./odd >/dev/null", prints: next},
	})
}
