package nova

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// TrustedHost reports whether a Host header is safe from DNS rebinding: it is empty, an IP address, localhost or one of
// names. Ports and case are ignored.
func TrustedHost(host string, names []string) bool {
	host = hostname(host)
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		slices.ContainsFunc(names, func(name string) bool { return hostname(name) == host })
}

func hostname(host string) string {
	return strings.ToLower(strings.TrimSuffix((&url.URL{Host: host}).Hostname(), "."))
}
