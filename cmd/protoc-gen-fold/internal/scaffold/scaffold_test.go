package scaffold

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Package tutorial runs Init to its end. These tests end before it needs a module proxy.

func TestInitOverwritesNothing(t *testing.T) {
	for _, name := range []string{"main.go", "lib.go", "proto/edge/v1/routes.proto", "gen/edge/v1/routes.pb.go"} {
		dir := t.TempDir()
		p := project{t.Context(), dir, io.Discard}
		if err := p.write(map[string][]byte{name: []byte("mine")}); err != nil {
			t.Fatal(err)
		}
		_, err := Init(t.Context(), dir, Names{}, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "already has "+strings.TrimSuffix(name, "/v1/routes.pb.go")+",") {
			t.Errorf("with %s, Init returns %v", name, err)
		}
		text, _ := os.ReadFile(p.path(name))
		if entries, _ := os.ReadDir(dir); len(entries) != 1 || string(text) != "mine" {
			t.Errorf("with %s, Init leaves %v and %q", name, entries, text)
		}
	}
}

func TestProtoPackage(t *testing.T) {
	for bucket, want := range map[string]string{"API-keys": "api_keys", "2fa": "kv_2fa", "internal": "kv_internal", "fold": "kv_fold", "folders": "folders"} {
		if got := (Names{Bucket: bucket}).protoPackage(); got != want {
			t.Errorf("bucket %s has package %s, want %s", bucket, got, want)
		}
	}
}

func TestImportPath(t *testing.T) {
	outside, inside := filepath.Join(t.TempDir(), "My Edge!"), t.TempDir()
	if err := (project{t.Context(), inside, io.Discard}).write(map[string][]byte{"go.mod": []byte("// mine\r\nmodule \"acme.dev/app\"\r\n"), "cmd/edge/x": nil}); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(outside, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ dir, name, want, wantErr string }{
		{dir: outside, want: "example.com/my-edge"},
		{dir: outside, name: "acme.dev/edge", want: "acme.dev/edge"},
		{dir: inside, want: "acme.dev/app"},
		{dir: filepath.Join(inside, "cmd", "edge"), want: "acme.dev/app/cmd/edge"},
		{dir: inside, name: "other", wantErr: "in module acme.dev/app already"},
		{dir: ".", wantErr: "inside fold's own module"},
	} {
		got, _, err := project{t.Context(), c.dir, io.Discard}.importPath(c.name)
		if got != c.want || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestBufIsTheVersionThatTestsUse(t *testing.T) {
	text, err := os.ReadFile("../../../../tools/go.mod")
	if want := strings.Replace(Buf, "/cmd/buf@", " ", 1) + " "; err != nil || !strings.Contains(string(text), want) {
		t.Errorf("tools/go.mod lacks %q: %v", want, err)
	}
}
