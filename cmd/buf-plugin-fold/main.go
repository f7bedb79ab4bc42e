// buf-plugin-fold is a check plugin for buf. On its own, buf breaking ignores custom options and
// would accept a change to a table's keys. The plugin uses the same classifier as a fold that opens
// its store. To run it from buf lint and buf breaking, add this to buf.yaml:
//
//	lint:
//	  use:
//	    - STANDARD
//	    - FOLD_SCHEMA
//	breaking:
//	  use:
//	    - FILE
//	    - FOLD
//	plugins:
//	  - plugin: buf-plugin-fold
//
// All breaking rules but the last are in category FOLD and on by default:
//
//	FOLD_TABLE_NO_DELETE     no table is deleted
//	FOLD_BUCKET_SAME         a table keeps its logical bucket
//	FOLD_KEY_PATTERN_SAME    a table keeps its key pattern and its key-only variables
//	FOLD_PART_ENCODING_SAME  key variables keep their types, encodings and the enum names used in keys
//	FOLD_RETIRED_INDEX       a removed index is listed in retired_index, and its name is not reused
//	FOLD_VALUES_READABLE     fields and enum values keep the names, numbers and types that the codecs read
//	FOLD_NO_REFOLD           no change makes a store recheck its rows (opt-in)
//
// The lint rule FOLD_SCHEMA reports the schema errors that protoc-gen-fold would report.
package main

import (
	"context"

	"buf.build/go/bufplugin/check"
)

const categoryID = "FOLD"

func main() { check.Main(spec()) }

func spec() *check.Spec {
	s := &check.Spec{
		Categories: []*check.CategorySpec{{
			ID:      categoryID,
			Purpose: "Checks that the nodes' stores stay usable, and keys readable, under a changed schema.",
		}},
		Rules: []*check.RuleSpec{{
			ID: "FOLD_SCHEMA", Default: true, Type: check.RuleTypeLint,
			Purpose: "Checks that the options of each table are valid.",
			Handler: check.RuleHandlerFunc(lint),
		}},
	}
	for _, r := range rules {
		rule := &check.RuleSpec{ID: r.id, Purpose: r.purpose, Default: !r.optIn, Type: check.RuleTypeBreaking}
		if !r.optIn {
			rule.CategoryIDs = []string{categoryID}
		}
		rule.Handler = check.RuleHandlerFunc(func(_ context.Context, w check.ResponseWriter, q check.Request) error {
			r.run(w, q)
			return nil
		})
		s.Rules = append(s.Rules, rule)
	}
	return s
}
