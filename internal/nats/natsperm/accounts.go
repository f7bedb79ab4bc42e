package natsperm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Permissions can't keep a user of the bucket's account from writing: nats-server publishes its response to any reply subject,
// such as a key. The response to an imported request stays in the importing account.

// DefaultDomain is the JetStream domain under which an account imports the API. The server answers $JS.API itself in every account.
const DefaultDomain = "data"

// Accounts returns the accounts block of a server's configuration. The account DATA has the buckets, and the users of NODES can
// do no more there than u's roles allow. Their clients name u's API prefix or domain, or DefaultDomain.
func (u User) Accounts() (string, error) {
	if err := u.Validate(); err != nil {
		return "", err
	}
	for _, role := range u.Roles {
		if !slices.Contains([]Role{Reader, Node, Observer, Restorer, Syncer}, role) {
			return "", fmt.Errorf("role %q can change the bucket, so its users belong in the bucket's account", role)
		}
	}
	u.Domain = cmp.Or(u.Domain, DefaultDomain)
	warnings, data, nodes := "", &account{name: "DATA"}, &account{name: "NODES"}
	for _, bucket := range slices.Compact(slices.Sorted(slices.Values(u.Buckets))) {
		for _, subject := range slices.Compact(slices.Sorted(slices.Values(u.granted(u.published(bucket))))) {
			if !strings.HasPrefix(subject, fleetPrefix) {
				data.service(nodes, subject, u)
			}
		}
		// A subject can cross in one direction only, so questions from NODES reach only its own nodes.
		if slices.Contains(u.Roles, Node) {
			data.stream(nodes, FleetAsk(bucket)+"*")
			nodes.stream(data, FleetReply(bucket)+"*")
		}
		if slices.Contains(u.Roles, Reader) {
			data.stream(nodes, SurvivorAsk(bucket))
			nodes.stream(data, SurvivorReply(bucket)+"*")
		}
		if slices.Contains(u.Roles, Reader) || slices.Contains(u.Roles, Restorer) {
			nodes.stream(data, ExportAsk(bucket)+"*")
			data.stream(nodes, ExportReply(bucket)+"*")
		}
		if slices.Contains(u.Roles, Syncer) {
			warnings += "# A syncer can erase the bucket by a rollup header, unless you run: nats stream edit KV_" + bucket + " --no-allow-rollup\n"
			warnings += "# Upgrade a single nats-server before 2.14.6 first, or nodes may stop at its next restart.\n"
		}
	}
	return warnings + fmt.Sprintf("accounts: {\n  DATA: {\n    jetstream: enabled\n%v  }\n  NODES: {\n%v  }\n}\n", data, nodes), nil
}

// account has the lines of an account's exports and imports.
type account struct{ name, exports, imports string }

func (a *account) service(to *account, subject string, u User) {
	// nats-server 2.10 panics if a response goes to an import that renames a subject with a *.
	subject, responses := strings.Replace(subject, "*", ">", 1), ""
	if strings.Contains(subject, ".MSG.NEXT.") {
		responses = ", response_type: stream"
	}
	a.exports += fmt.Sprintf("      {service: %q, accounts: [%s]%s}\n", subject, to.name, responses)
	to.imports += fmt.Sprintf("      {service: {account: %s, subject: %q}, to: %q}\n", a.name, subject,
		u.prefixed(subject))
}

func (a *account) stream(to *account, subject string) {
	a.exports += fmt.Sprintf("      {stream: %q, accounts: [%s]}\n", subject, to.name)
	to.imports += fmt.Sprintf("      {stream: {account: %s, subject: %q}}\n", a.name, subject)
}

func (a *account) String() string {
	return fmt.Sprintf("    include %s.conf\n    exports: [\n%s    ]\n    imports: [\n%s    ]\n", strings.ToLower(a.name), a.exports, a.imports)
}
