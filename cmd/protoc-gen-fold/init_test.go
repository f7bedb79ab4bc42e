package main

import (
	"os"
	"strings"
	"testing"

	"github.com/typedfold/fold/cmd/protoc-gen-fold/internal/scaffold"
)

func TestInitTakesFlagsAnywhere(t *testing.T) {
	want := scaffold.Names{Module: "m", Bucket: "b", Table: "T"}
	for _, line := range []string{"--bucket b --table T d m", "d --bucket=b m --table T"} {
		if dir, names, err := parseInit(strings.Fields(line)); dir != "d" || names != want || err != nil {
			t.Errorf("%s: got %q, %+v, %v", line, dir, names, err)
		}
	}
}

func TestHelpAndMistakesWriteNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	var out strings.Builder
	if err := run([]string{"init", "--help"}, nil, &out); err != nil || out.String() != initUsage {
		t.Errorf("init --help prints %q: %v", &out, err)
	}
	for line, want := range map[string]string{
		"init d m extra":                   `unexpected argument "extra"`,
		"init d --tabel Flag":              "see init --help",
		"init d --bucket flags":            "give both names",
		"init d --table Flag":              "give both names",
		"init d --bucket a.b --table Flag": `--bucket "a.b"`,
		"init d --bucket b --table flag":   `--table "flag"`,
		"init --example d":                 `unknown example "d"; choose one of: flags, hashring, tunnel`,
		"init d --example flags --table T": "leave out --bucket, --table and --template",
		"add-validate":                     "no buf.yaml",
		"add-validate d":                   "takes no arguments",
	} {
		if err := run(strings.Fields(line), nil, &out); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s returns %v, want %q", line, err, want)
		}
	}
	if entries, err := os.ReadDir("."); len(entries) != 0 || err != nil {
		t.Errorf("the directory has %v: %v", entries, err)
	}
}
