package pattern

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestCanonical(t *testing.T) {
	longHost, longPath := "*."+strings.Repeat("a.", 126)+"b", "=/"+strings.Repeat("a", MaxPath-1)
	for _, c := range []struct {
		canonical func(string) (string, error)
		want      map[string]string
	}{
		{CanonicalHost, map[string]string{
			"Shop.Example.": "shop.example", "*.Bücher.de": "*.xn--bcher-kva.de", "*": "*", "A": "a", longHost: longHost,
			"[2001:DB8:0::1]": "2001:db8::1", "::ffff:192.0.2.1": "192.0.2.1",
		}},
		{CanonicalPath, map[string]string{
			"": "/", "//": "/", "/A//b/": "/A/b", "=//": "=/", "=/a//": "=/a/", "=//a": "=/a", "/a*/": "/a*", longPath: longPath,
		}},
	} {
		for text, want := range c.want {
			if got, err := c.canonical(text); got != want || err != nil {
				t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
			}
			if n := testing.AllocsPerRun(10, func() { _, _ = c.canonical(want) }); n != 0 {
				t.Errorf("%q: %v allocations", want, n)
			}
		}
	}
}

func TestEachTokenHasOneSpelling(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for _, c := range []struct {
		canonical func(string) (string, error)
		token     func([]byte, string) ([]byte, error)
		pieces    []string
	}{
		{CanonicalHost, AppendHost, []string{"a", "A", ".", "*.", "*", "ü", "xn--tda", "::", "1", "0", "[", "]"}},
		{CanonicalPath, AppendPath, []string{"/", "/a", "=/", "=", ".", "A", "*"}},
	} {
		spellings := map[string]string{}
		for range 20_000 {
			text := ""
			for range random.IntN(6) {
				text += c.pieces[random.IntN(len(c.pieces))]
			}
			token, invalid := c.token(nil, text)
			spelling, err := c.canonical(text)
			if !errors.Is(err, invalid) {
				t.Fatalf("%q: got %v, want %v", text, err, invalid)
			}
			if err != nil {
				continue
			}
			if again, err := c.token(nil, spelling); err != nil || string(again) != string(token) {
				t.Fatalf("%q has token %q, but %q has %q, %v", text, token, spelling, again, err)
			}
			if other, ok := spellings[string(token)]; ok && other != spelling {
				t.Fatalf("token %q is spelled %q and %q", token, spelling, other)
			}
			spellings[string(token)] = spelling
		}
	}
}

func TestInvalidHostNamesItsBadCharacter(t *testing.T) {
	for host, char := range map[string]string{
		"shop example": `' '`, "shop:80": `':'`, "https://shop:80": `':'`, "*.a.*.b": `'*'`, "bücher!.de": `'!'`,
		"shop\u00a0.de": `'\u00a0'`, "a..b": "", "192.0.2.999": "", "2001:db8::g": "", "[::1]:80": "",
	} {
		want := errHost.Error()
		if char != "" {
			want = "not a host pattern: a name can't contain " + char + "; " + hostAdvice
		}
		if _, err := CanonicalHost(host); err == nil || err.Error() != want {
			t.Errorf("%q: got %v, want %s", host, err, want)
		}
	}
}

func TestCheckLiteralPath(t *testing.T) {
	for want, paths := range map[error][]string{
		nil:          {"", "/a b", "/100%", "/5%off", "/pages/[post-id].js", "/v1/a:get", "=/~me/ü"},
		errExactGlob: {"=/a/.*", "=/a?b=1"},
		errGlob:      {"/api*", "/api/**", "/*.png", "/a?b=1", "/users/{id}", "/v[0-9]"},
		errEscaped:   {"/a%20b", "=/a%2fb", "/caf%C3%A9"},
	} {
		for _, path := range paths {
			if err := CheckLiteralPath(path); !errors.Is(err, want) {
				t.Errorf("%q: got %v, want %v", path, err, want)
			}
		}
	}
}
