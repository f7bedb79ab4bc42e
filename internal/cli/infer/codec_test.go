package infer

import (
	"fmt"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// TestPlainJSONCodecs decodes and encodes values with the codecs that inferred schemas use.
func TestPlainJSONCodecs(t *testing.T) {
	const rejected = ""
	for _, c := range []struct{ codec, fields, in, out string }{
		{"JSON", "int64 n = 2; bool on = 3; optional bool o = 4; bytes b = 5;", `{"n":"9007199254740993"}`, `{"b":"","n":9007199254740993,"on":false}`},
		{"JSON", "map<string, M> m = 2; message M { repeated string s = 1; }", `{"x":[{"s":1}],"m":{"a":{"s":[ 1.10 ,"<"]}}}`, `{"m":{"a":{"s":["1.10","<"]}}}`},
		{"JSON", "repeated E e = 2; enum E { A = 0; } repeated float f = 3;", `{"e":[0,7],"f":[0.1,"NaN"]}`, `{"e":["A",7],"f":[0.1,"NaN"]}`},
		{"JSON", "optional int32 n = 2;", "\ufeff null\r\n", `{}`},
		{"JSON", "int32 n = 2;", `{"n":1.5}`, rejected},
		{"JSON", "string s = 2;", `{"s":1,"s":2}`, rejected},
		{"JSON", "string s = 2;", `[1]`, rejected},
		{"JSON", "M m = 2; message M { M m = 1; google.protobuf.Struct s = 2; int64 n = 3; }", `{"m":{"n":9007199254740993,"s":{"a":[-9007199254740993]}}}`, `{"m":{"n":9007199254740993,"s":{"a":["-9007199254740993"]}}}`},
		{"JSON_VALUE", "google.protobuf.Value v = 2;", `[9007199254740992,9007199254740993,1e3,0.30000000000000004]`, `[9007199254740992,"9007199254740993",1000,0.30000000000000004]`},
		{"JSON_VALUE", "uint64 v = 2;", "0\n", "0"},
		{"JSON_VALUE", "optional bool v = 2;", "", "null"},
		{"JSON_VALUE", "map<int32, int64> v = 2;", `{"2":1,"1":2}`, `{"1":2,"2":1}`},
		{"JSON_VALUE", "int64 v = 2;", `1,"k":"x"`, rejected},
		{"JSON_VALUE", "int64 v = 2;", `007`, rejected},
		{"JSON also_read: CODEC_JSON_VALUE", "int64 v = 2;", `7`, `{"v":7}`},
	} {
		codec := testkit.Value(compileTables(t.Context(), fmt.Sprintf(`syntax = "proto3"; import "fold/v1/options.proto"; import "google/protobuf/struct.proto";
			message T { option (fold.v1.table) = {bucket: "b" key: "t.{k}" bind: BIND_FILL value: CODEC_%s}; string k = 1; %s }`, c.codec, c.fields)))[0]
		m, out := codec.New(), rejected
		err := codec.Decode([]byte(c.in), "application/json", m)
		if err == nil {
			out = string(testkit.Value(codec.Encode(m)))
		}
		if out != c.out {
			t.Errorf("%v: got %s, %v", c, out, err)
		}
	}
}
