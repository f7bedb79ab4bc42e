package natsperm

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/nats-io/nats.go"
)

var (
	// prefixedKey and prefixedAPI split a subject into an API prefix and the part that an export names.
	prefixedKey  = regexp.MustCompile(`^(.+?\.)(\$(?:KV|O)\.[^.]+\.)`)
	prefixedAPI  = regexp.MustCompile(`^(.+?\.)(STREAM\.|CONSUMER\.|INFO$)`)
	domainPrefix = regexp.MustCompile(`^\$JS\.([^.]+)\.API\.`)
	// ownSubject matches what a client without an API prefix publishes to, and object the subjects of an object store.
	ownSubject = regexp.MustCompile(`^(\$JS\.API|\$KV|_FOLD)\.`)
	object     = regexp.MustCompile(`^\$O\.[^.]+\.`)
)

// ExportFor says what two accounts need for a request on subject to cross. It returns "" for a subject that is not
// under an API prefix or of an object store.
func ExportFor(subject string) string {
	var service, to string
	if ownSubject.MatchString(subject) {
		return ""
	} else if store := object.FindString(subject); store != "" {
		service, to = store+">", store+">"
	} else if m := prefixedKey.FindStringSubmatch(subject); m != nil && !isConsumerFilter(m[1]) {
		service, to = m[2]+">", m[0]+">"
	} else if m := prefixedAPI.FindStringSubmatch(subject); m == nil {
		return ""
	} else if m[2] == "INFO" {
		service, to = apiPrefix+m[2], m[0]
	} else {
		service, to = apiPrefix+m[2]+">", m[0]+">"
	}
	return fmt.Sprintf("if the bucket is in another account, that must export the service %q, "+
		"and this one must import it as %q", service, to)
}

// isConsumerFilter reports whether the keys that follow before are the filter in a request to create a consumer.
func isConsumerFilter(before string) bool { return consumerAPI.MatchString(before) }

// NoResponders returns nats.ErrNoResponders for a request on subject, with the export that may be missing.
func NoResponders(subject string) error {
	if m := domainPrefix.FindStringSubmatch(subject); m != nil {
		return fmt.Errorf("%w; the link to the JetStream domain %q may be down; %s",
			nats.ErrNoResponders, m[1], ExportFor(subject))
	}
	if export := ExportFor(subject); export != "" {
		return fmt.Errorf("%w; %s", nats.ErrNoResponders, export)
	}
	if strings.HasPrefix(subject, apiPrefix+"STREAM.INFO.") {
		return fmt.Errorf("%w; the server may run without JetStream, which its flag -js turns on", nats.ErrNoResponders)
	}
	return nats.ErrNoResponders
}
