package natsperm

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Role is what a NATS user does with a bucket.
type Role string

const (
	Reader Role = "reader" // runs folds, and reads and lists keys
	Writer Role = "writer" // also writes
	Owner  Role = "owner"  // also creates, changes and removes the bucket and its side buckets
	Fencer Role = "fencer" // reads and installs the fencing token
	Syncer Role = "syncer" // with Reader, calls Sync on a replicated bucket
)

// Roles returns all roles.
func Roles() []Role {
	return []Role{Reader, Writer, Owner, Fencer, Syncer, Node, Observer, Operator, Session, Leader, Restorer, Exporter}
}

// Right is a subject that some roles publish to.
type Right struct {
	Subject string
	Roles   []Role
	Purpose string
}

// Rights returns every subject that package natskv publishes to for a bucket.
func Rights(bucket string) []Right {
	all, readers, stream := []Role{Reader, Writer, Owner, Fencer}, []Role{Reader, Writer, Owner}, ".KV_"+bucket
	return []Right{
		{apiPrefix + "STREAM.INFO" + stream, all, "Open the bucket and check its retention"},
		{apiPrefix + "STREAM.MSG.GET" + stream, all, "Read one entry from the stream leader"},
		{apiPrefix + "CONSUMER.CREATE" + stream + ".>", readers, "Start a watch or a listing"},
		{apiPrefix + "CONSUMER.MSG.NEXT" + stream + ".>", readers, "Fetch its updates"},
		{apiPrefix + "CONSUMER.INFO" + stream + ".>", readers, "Check it after a reconnect"},
		{apiPrefix + "CONSUMER.DELETE" + stream + ".>", readers, "End it"},
		{"$KV." + bucket + ".>", []Role{Writer, Owner}, "Write and delete keys"},
		{"$KV." + bucket + "._fold.>", []Role{Fencer}, "Install and confirm the fencing token"},
		{"$KV." + bucket + "._fold.check.*", []Role{Syncer}, "Confirm the head of a replicated bucket for Sync"},
		{apiPrefix + "STREAM.CREATE" + stream, []Role{Owner}, "Create the bucket"},
		{apiPrefix + "STREAM.UPDATE" + stream, []Role{Owner}, "Change its settings"},
		{apiPrefix + "INFO", []Role{Owner}, "Read the account's limits, and detect features"},
	}
}

const apiPrefix = "$JS.API."

// inDomain returns the form of a subject that a client with a JetStream domain publishes to. A server of that domain maps
// it back before it checks permissions, and any other server checks it as it is.
func inDomain(domain, subject string) string {
	return "$JS." + domain + ".API." + strings.TrimPrefix(subject, apiPrefix)
}

// User describes a NATS user, who has each of Roles on each of Buckets.
type User struct {
	Buckets []string
	Roles   []Role
	// Domain is the JetStream domain that the user's client names, or "".
	Domain string
	// APIPrefix is the prefix under which the user's account imports the API, or "". It excludes Domain.
	APIPrefix   string
	InboxPrefix string
	// Lean leaves out what reader, writer and owner need only for rows that the bucket has evicted or lost.
	Lean bool

	hasRetired bool // adds retiredRights
}

// prefixed returns the form of a subject that the user's client publishes to.
func (u User) prefixed(subject string) string {
	switch {
	case u.APIPrefix != "":
		return strings.TrimSuffix(u.APIPrefix, ".") + "." + strings.TrimPrefix(subject, apiPrefix)
	case u.Domain != "":
		return inDomain(u.Domain, subject)
	}
	return subject
}

// Permissions are the allow lists of a user. Their subjects contain no quotes, backslashes, commas or spaces.
type Permissions struct {
	Publish   []string `json:"publish"`
	Subscribe []string `json:"subscribe"`
}

var (
	plainName    = regexp.MustCompile(`^[\w-]+$`)
	plainSubject = regexp.MustCompile(`^[\w$@:/=+-]+(\.[\w$@:/=+-]+)*$`)
)

// Validate returns an error if a role is unknown, or a name would not be literal text in a subject.
func (u User) Validate() error {
	switch {
	case len(u.Buckets) == 0 || len(u.Roles) == 0: // NATS takes an empty allow list for no restriction
		return fmt.Errorf("a bucket and a role are required; the roles are %v", Roles())
	case u.Domain != "" && !plainName.MatchString(u.Domain):
		return fmt.Errorf("domain %q must consist of A-Z a-z 0-9 _ -", u.Domain)
	case u.Domain != "" && u.APIPrefix != "":
		return fmt.Errorf("both the domain %q and the API prefix %q are set; use one of them", u.Domain, u.APIPrefix)
	case u.APIPrefix != "" && !plainSubject.MatchString(strings.TrimSuffix(u.APIPrefix, ".")):
		return fmt.Errorf("API prefix %q must be tokens of A-Z a-z 0-9 _ - $ @ : / = +, joined by dots", u.APIPrefix)
	case !plainSubject.MatchString(u.InboxPrefix):
		return fmt.Errorf("inbox prefix %q must be tokens of A-Z a-z 0-9 _ - $ @ : / = +, joined by dots", u.InboxPrefix)
	}
	for _, bucket := range u.Buckets {
		if !plainName.MatchString(bucket) {
			return fmt.Errorf("bucket %q must consist of A-Z a-z 0-9 _ -", bucket)
		}
	}
	for _, role := range u.Roles {
		if !slices.Contains(Roles(), role) {
			return fmt.Errorf("role %q is not one of %v", role, Roles())
		}
	}
	return nil
}

// Permissions returns what the server must allow the user, sorted, or the error of Validate.
func (u User) Permissions() (Permissions, error) {
	if err := u.Validate(); err != nil {
		return Permissions{}, err
	}
	var publish, subscribe []string
	for _, bucket := range u.Buckets {
		heard := slices.Concat(subscriptions(bucket), healRolesOf(u.Lean).subscriptions(bucket))
		subscribe = append(subscribe, u.granted(heard)...)
		for _, subject := range u.granted(u.published(bucket)) {
			publish = append(publish, subject)
			if !strings.HasPrefix(subject, fleetPrefix) {
				publish = append(publish, u.prefixed(subject))
			}
		}
	}
	slices.Sort(publish)
	slices.Sort(subscribe)
	return Permissions{Publish: slices.Compact(publish), Subscribe: append(slices.Compact(subscribe), u.InboxPrefix+".>")}, nil
}

func (u User) published(bucket string) []Right {
	heal := healRolesOf(u.Lean).rights(bucket)
	all := slices.Concat(Rights(bucket), FleetRights(bucket), HeartbeatRights(bucket), heal, SetupRights(bucket))
	if u.hasRetired {
		all = append(all, retiredRights(bucket)...)
	}
	return all
}

// granted returns the subjects of the rights that one of the user's roles has.
func (u User) granted(rights []Right) (subjects []string) {
	for _, right := range rights {
		if slices.ContainsFunc(right.Roles, func(r Role) bool { return slices.Contains(u.Roles, r) }) {
			subjects = append(subjects, right.Subject)
		}
	}
	return subjects
}
