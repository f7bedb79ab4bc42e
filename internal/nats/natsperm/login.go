package natsperm

import (
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/nats/sidebucket"
)

// MaxLoginBytes is nats-server's default max_control_line. It limits the CONNECT line, which holds a user's JWT and so its permissions.
const MaxLoginBytes = 4096

// The parts of a login besides the permissions, in bytes.
const (
	connectBytes   = 293 // the options of nats.go, with a client name of 32 bytes
	signatureBytes = 136 // the JWT's header and signature
	claimsBytes    = 450 // its other claims, with a signing key, an expiry and a user name of 32 bytes
)

// LoginBytes estimates the size of the CONNECT line of a JWT user with these permissions.
func (p Permissions) LoginBytes() int {
	lists, _ := json.Marshal(slices.Concat(p.Publish, p.Subscribe)) // strings always encode; a > takes six bytes, as in a JWT
	return connectBytes + signatureBytes + base64.RawURLEncoding.EncodedLen(claimsBytes+len(lists))
}

// Fits reports whether a JWT user with these permissions can log in to a server with default limits.
func (p Permissions) Fits() bool { return p.LoginBytes() <= MaxLoginBytes }

// LoginPermissions returns Permissions if they fit in a login, and otherwise ShortPermissions.
func (u User) LoginPermissions() (Permissions, error) {
	if exact, err := u.Permissions(); err != nil || exact.Fits() {
		return exact, err
	}
	return u.ShortPermissions()
}

// wildcard is one subject of the JetStream API that stands for several. In its subjects, % is the name of a stream.
type wildcard struct {
	// needs is the right that makes the rest of what the wildcard matches harmless.
	needs string
	short string
	// inDomain is the form for a domain. Its first token is never *, which would also match $KV there and allow writes.
	inDomain string
}

// wildcards never have a * where some request has the name of its stream.
var wildcards = []wildcard{
	// Who may change a stream's settings can already read and erase all of it.
	{needs: "STREAM.UPDATE.%", short: "*.*.%", inDomain: "STREAM.*.%"},
	{needs: "STREAM.UPDATE.%", short: "*.MSG.*.%", inDomain: "STREAM.MSG.*.%"},
	// Who may create a stream's consumers can already read all of it, and change those of others.
	{needs: "CONSUMER.CREATE.%.>", short: "*.*.%.>", inDomain: "CONSUMER.*.%.>"},
	// These match no other request.
	{needs: "CONSUMER.MSG.NEXT.%.>", short: "*.MSG.NEXT.%.*", inDomain: "CONSUMER.MSG.NEXT.%.*"},
	{needs: "STREAM.MSG.GET.%", short: "*.MSG.GET.%", inDomain: "STREAM.MSG.GET.%"},
}

// ShortPermissions is Permissions with wildcards in place of most requests to the JetStream API.
func (u User) ShortPermissions() (Permissions, error) {
	p, err := u.Permissions()
	if err != nil {
		return p, err
	}
	var short []string
	for _, stream := range u.streams() {
		subject := func(form string) string { return apiPrefix + strings.Replace(form, "%", stream, 1) }
		for _, w := range wildcards {
			if !slices.Contains(p.Publish, subject(w.needs)) {
				continue
			}
			short = addUncovered(short, subject(w.short))
			if u.Domain != "" {
				short = addUncovered(short, inDomain(u.Domain, subject(w.inDomain)))
			}
		}
	}
	for _, subject := range p.Publish { // sorted, so that a bucket's .> precedes its keys
		short = addUncovered(short, subject)
	}
	slices.Sort(short)
	p.Publish = short
	return p, nil
}

// streams returns the streams of the user's buckets and of their side buckets.
func (u User) streams() (names []string) {
	for _, bucket := range u.Buckets {
		names = append(names, "KV_"+bucket)
		for _, k := range sidebucket.Kinds() {
			names = append(names, k.Stream(bucket))
		}
	}
	return names
}

// addUncovered appends subject unless an entry of the list covers it.
func addUncovered(list []string, subject string) []string {
	if isCovered(list, subject) {
		return list
	}
	return append(list, subject)
}

func isCovered(list []string, subject string) bool {
	return slices.ContainsFunc(list, func(entry string) bool { return covers(entry, subject) })
}

// covers reports whether an entry of an allow list matches subject. A wildcard in subject counts as one token.
func covers(entry, subject string) bool {
	want, got := strings.Split(entry, "."), strings.Split(subject, ".")
	if want[len(want)-1] == ">" && len(got) > len(want) {
		got = got[:len(want)]
	}
	return slices.EqualFunc(want, got, func(w, g string) bool { return w == g || w == "*" || w == ">" })
}
