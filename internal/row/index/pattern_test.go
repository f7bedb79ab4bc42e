package index

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/pattern"
	"github.com/typedfold/fold/internal/row/schema"
)

func TestPatterns(t *testing.T) {
	deep, long := strings.Repeat("/a", pattern.MaxSegments), "/"+strings.Repeat("a", pattern.MaxPath-1)
	for _, c := range []struct {
		kind         schema.Match
		pattern      string
		matches, not []string
	}{
		{schema.MatchHost, "Example.com.", []string{"example.com", "EXAMPLE.COM.:8080", "example.com:", "example。com"}, []string{"a.example.com", "example.com..", "example.com:x", "example.co", ""}},
		{schema.MatchHost, "*.example.com", []string{"a.example.com", "_a.1.example.com", "ü.example.com"}, []string{"example.com", ".example.com", "aexample.com", "*.example.com", "a/b.example.com", "\xff.example.com", strings.Repeat("a", 64) + ".example.com", strings.Repeat("a.", 122) + "example.com"}},
		{schema.MatchHost, "*.Bücher.de", []string{"a.xn--bcher-kva.de", "a.BÜCHER.de:1"}, []string{"a.bucher.de"}},
		{schema.MatchHost, "xn--fa-hia.de", []string{"faß.de"}, []string{"fass.de"}},
		{schema.MatchHost, "2001:db8::1", []string{"[2001:DB8:0::1]:443", "[2001:db8::1]", "2001:db8::1", "[2001:db8::1%eth0]"}, []string{"2001:db8::1:443", "[2001:db8::1"}},
		{schema.MatchHost, "192.0.2.1", []string{"192.0.2.1:80", "192.0.2.1.", "[::ffff:192.0.2.1]"}, []string{"192.0.2.10", "[192.0.2.1]", "192.0.2.1%x"}},
		{schema.MatchHost, "*", []string{"", "a", "[::1]", "not valid"}, nil},
		{schema.MatchPath, "", []string{"", "/", "*", "/a"}, nil},
		{schema.MatchPath, "/api/", []string{"/api", "//api/v1", "/open/../api", "/../api/.", long + "x/../api", "/api/\x00"}, []string{"/apis", "/API", "/api/..", "/api\x00"}},
		{schema.MatchPath, deep, []string{deep, deep + deep, deep + "/b/.."}, []string{deep + "/b/../.."}},
		{schema.MatchPath, long, []string{long, long + "/a"}, []string{long + "a"}},
		{schema.MatchPath, "=/", []string{"", "/", "//", "/a/.."}, []string{"/a", "*", "/\x00"}},
		{schema.MatchPath, "=/api", []string{"/api", "//api", "/api/.", "/api/v1/.."}, []string{"/api/", "/api/./", "/api/.a", "/api/\x00", "=/api"}},
		{schema.MatchPath, "=/api/", []string{"/api/", "/api//", "/api/v1/../"}, []string{"/api", "/api//v1", "/api" + long + "/"}},
		{schema.MatchPath, "=" + deep, []string{deep, deep + "/b/.."}, []string{deep + "/b"}},
		{schema.MatchPath, "=" + long, []string{long}, []string{long + "/", long + "/a"}},
		{schema.MatchCIDR, "::ffff:10.0.0.0/104", []string{"10.1.2.3", "::ffff:10.1.2.3"}, []string{"11.0.0.0", "a00::", ""}},
		{schema.MatchCIDR, "fe80::1", []string{"fe80::1%eth0"}, []string{"fe80::"}},
		{schema.MatchCIDR, "::/0", []string{"::1"}, []string{"10.0.0.1", ""}},
	} {
		token, err := appendPattern(nil, c.kind, c.pattern)
		if err != nil || len(token) > pattern.MaxToken {
			t.Fatalf("%q: %d bytes, %v", c.pattern, len(token), err)
		}
		for i, text := range append(c.matches, c.not...) {
			addr, _ := netip.ParseAddr(text)
			query := (&Query{text, text, addr}).append(nil, c.kind)
			if got := bytes.HasPrefix(query, token); got != (i < len(c.matches)) || len(query) > pattern.MaxToken {
				t.Errorf("%q matches %q: %v; its token is %q", c.pattern, text, got, query)
			}
		}
	}
}

func TestInvalidPatterns(t *testing.T) {
	for kind, patterns := range map[schema.Match][]string{
		schema.MatchHost: {"", ".", "*.", ".com", "a..com", "a.com:80", "*a.com", "a.*.com", "*.*", "*.2.1", "*.192.0.2.1", "*.::1", "https://a.com", "a b", "1.2.3"},
		schema.MatchPath: {"api", "=", "=api", "= /api", "==/api", "=/api/*", "=/a/.", "/api/*", "/a/../b", "/a/./b", "/a\n", strings.Repeat("/a", pattern.MaxSegments+1), "/" + strings.Repeat("a", pattern.MaxPath)},
		schema.MatchCIDR: {"", "10.0.0.1/8", "10.0.0.0/33", "fe80::1%eth0", "a.com", "::ffff:0.0.0.0/95"},
	} {
		for _, pattern := range patterns {
			if token, err := appendPattern([]byte("x"), kind, pattern); err == nil || string(token) != "x" {
				t.Errorf("%s %q has token %q", kind, pattern, token)
			}
		}
	}
}
