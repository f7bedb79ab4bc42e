package pattern

import (
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// A row's key has the canonical spelling of its pattern, and an index has the token.
func TestFormatOfHostsAndPaths(t *testing.T) {
	for _, c := range []struct{ pattern, spelling, token string }{
		{"Shop.Example.", "shop.example", "example.shop$"},
		{"*.Bücher.de", "*.xn--bcher-kva.de", "de.xn--bcher-kva."},
		{"*", "*", ""},
		{"[2001:DB8:0::1]", "2001:db8::1", "[2001:db8::1$"},
		{"::ffff:192.0.2.1", "192.0.2.1", "[192.0.2.1$"},
	} {
		testkit.Released(t, "a host's spelling", testkit.Value(CanonicalHost(c.pattern)), c.spelling)
		testkit.Released(t, "a host's token", testkit.Value(AppendHost(nil, c.pattern)), c.token)
	}

	for _, c := range []struct{ pattern, spelling, token string }{
		{"", "/", "/"},
		{"/A//b/", "/A/b", "/A/b/"},
		{"=/", "=/", "//"},
		{"=//a", "=/a", "/a/./"},
		{"=/a//", "=/a/", "/a//"},
	} {
		testkit.Released(t, "a path's spelling", testkit.Value(CanonicalPath(c.pattern)), c.spelling)
		testkit.Released(t, "a path's token", testkit.Value(AppendPath(nil, c.pattern)), c.token)
	}
}

func TestFormatOfIPRanges(t *testing.T) {
	for pattern, token := range map[string]string{
		"10.0.0.0/8": "400001010", "::ffff:10.0.0.0/104": "400001010", "fc00::/7": "61111110", "0.0.0.0/0": "4",
	} {
		testkit.Released(t, "an IP range's token", testkit.Value(AppendCIDR(nil, pattern)), token)
	}
}
