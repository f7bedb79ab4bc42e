package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/server"
)

const appendRPC = "/nova.v1.DataPlaneService/Append"

func TestInputIsNeverDroppedOrChanged(t *testing.T) {
	ctx := testkit.Context(t)
	r := serve(t, natstest.New(t), server.Options{})
	r.create(ctx)
	const fence = "/v1/demo/events/fence"
	for _, c := range [][4]string{
		{"not UTF-8", "PUT", fence, "{\"fencing_token\":\"g\xe9\"}"},
		{"surrogate", "PUT", fence, `{"fencing_token":"g\udce9"}`},
		{"unknown field", "DELETE", fence, `{"fencing_token":"only this one"}`},
		{"not UTF-8", "POST", records + "?format=json", "{\"records\":[{\"body\":\"\xe9\"}]}"},
		{"surrogate", "POST", records + "?format=text", `{"records":[{"body":"\ud83d"}]}`},
		{"repeated field", "POST", records, `{"records":[{}],"records":[{}]}`},
		{"too many records", "POST", records, `{"records":[{}` + strings.Repeat(",{}", 1000) + `]}`},
		{`use \"body_text\"`, "POST", records, `{"records":[{"body":"hello"}]}`},
		{`use \"value_text\"`, "POST", records, `{"records":[{"headers":[{"name":"n","value":"v"}]}]}`},
		{"only one", "POST", records, `{"records":[{"body":"","body_text":""}]}`},
		{"unknown query", "POST", records + "?match_seq_num=7", `{"records":[{}]}`},
		{"unknown query", "DELETE", "/v1/demo/events?before=1", ""},
		{"cuont", "GET", records + "?cuont=1", ""},
		{"seqNum", "GET", records + "?seqNum=1", ""},
		{"fromat", "GET", records + "?fromat=text", ""},
		{"escape", "GET", records + "?count=%1", ""},
		{"token", "POST", "/nova.v1.DataPlaneService/Fence", `{"addr":"` + addr + `","token":"g"}`},
		{"matchSeqNum", "POST", appendRPC, `{"addr":"` + addr + `","batch":{"records":[{}]},"matchSeqNum":7}`},
		{"bdy", "POST", appendRPC, `{"addr":"` + addr + `","batch":{"records":[{"bdy":""},{}]}}`},
		{"more than one", "GET", records + "?count=1&count=2", ""},
		{"semicolon", "GET", records + "?count=1;seq_num=2", ""},
		{"matchSeq", "POST", appendRPC, `{"addr":"` + addr + `","batch":{"records":[{}],"matchSeq":7}}`},
		{"too many records", "POST", appendRPC, `{"batch":{"records":[{}` + strings.Repeat(",{}", 1000) + `]}}`},
	} {
		for _, kind := range []string{"application/json", "application/json; charset=UTF-8"} {
			r.want(ctx, 400, c[0], c[1], c[2], c[3], "Content-Type", kind)
		}
	}
	r.want(ctx, 200, `"start":{"seq_num":0,`, "POST", records+"?_=1",
		"\ufeff"+`{"records":[{"body_text":"test","headers":[{"name":"n","value_text":"v"}]},{"body_base64":"Iuki"}]}`+"\r\n")
	r.want(ctx, 200, `"value":"dg=="}],"body":"test"`, "GET", records+"?format=text", "")
	r.want(ctx, 200, `"body_base64":"Iuki"`, "GET", records+"?format=json", "") // a JSON string in Latin-1
}

func TestHarmlessInputIsIgnoredAndNamed(t *testing.T) {
	ctx := testkit.Context(t)
	r := serve(t, natstest.New(t), server.Options{})
	r.create(ctx)
	const read = `{"addr":"` + addr + `","newer":1}`
	for _, c := range [][4]string{
		{"", "GET", records + "?count=1&count=1", ""},
		{"_, account, t, token, traceparent", "GET", records + "?_=123&traceparent=00-1&t=1&t=2&account=a&token=x", ""},
		{"%0A, a, b, c", "GET", records + "?a=1;b=2&c=100%&%0a", ""},
		{"_timestamp, format", "GET", "/v1?format=json&_timestamp=1", ""},
		{"trace_id", "POST", records + "?trace_id=1", `{"records":[{}]}`},
		{"reason", "DELETE", "/v1/demo/events/fence", `{"reason":"done"}`},
		{"body", "GET", records, `""`},
		{"priority, seqNum, ttl", "POST", appendRPC, `{"addr":"` + addr + `","priority":{"count":1},"batch":{"records":[{"ttl":1},{"seqNum":3}]}}`},
		{"newer", "POST", "/nova.v1.DataPlaneService/Read", fmt.Sprintf("\x00\x00\x00\x00%c%s", len(read), read)},
	} {
		q, err := http.NewRequestWithContext(ctx, c[1], r.at+c[2], strings.NewReader(c[3]))
		if err != nil {
			t.Fatal(err)
		}
		q.Header.Set("Content-Type", "application/json")
		if strings.HasSuffix(c[2], "/Read") {
			q.Header.Set("Content-Type", "application/connect+json")
		}
		a, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(q)
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Body.Close()
		if got := a.Header.Get(server.IgnoredHeader); a.StatusCode != http.StatusOK || got != c[0] {
			t.Errorf("%q: status %d, ignored %q", c, a.StatusCode, got)
		}
	}
	r.want(ctx, 200, `"seq_num":3`, "GET", "/v1/demo/events/tail", "")
}

func TestAuthFiles(t *testing.T) {
	const grant = `{"name":"a","token":"secret","namespaces":{"demo":["read"],"Demo":[]}}`
	const good = `{"grants":[` + grant + "]}\r\n"
	with := func(a, b string) string { return strings.Replace(good, a, b, 1) }
	for _, c := range [][2]string{
		{"", "\ufeff" + good},
		{"", "\xfe\xff\x00" + strings.Join(strings.Split(good, ""), "\x00")},
		{"same token", with(grant, grant+","+grant)},
		{"line 1, column 82: JSON allows no comma", with(grant, grant+",\n")},
		{"line 2, column 1: more text", good + good},
		{"repeated field", with("Demo", "demo")},
		{"column 24: unknown field", with(`"token"`, `"secret"`)},
		{"not UTF-8", with("secret", "secret\xe9")},
		{"control character", with("secret", `secret\n`)},
		{`namespace "demo/*"`, with("demo", "demo/*")},
	} {
		file := filepath.Join(t.TempDir(), "auth.json")
		if err := os.WriteFile(file, []byte(c[1]), 0o600); err != nil {
			t.Fatal(err)
		}
		a, err := server.LoadAuth(file)
		if a.Knows("Bearer secret") != (c[0] == "") || err != nil && (!strings.Contains(err.Error(), c[0]) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%q: got %v, want %q", c[1], err, c[0])
		}
	}
}
