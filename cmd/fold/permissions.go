package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/shell"
)

type permissionsFlags struct {
	natsperm.User
	roles        []string
	format, name string
	json         bool
}

func (p *program) permissionsVerb() *cobra.Command {
	f := &permissionsFlags{}
	c := p.verb("permissions --bucket BUCKET --role ROLE", "Print the NATS permissions that a role needs on a bucket",
		`Print the subjects that a NATS user must be allowed, as a block for the user's entry in the server's configuration,
or as an nsc command. It does not contact a server. For users whom you don't trust, --format accounts prints an account
from which these roles can't change the bucket: reader, syncer, node, observer and restorer.

  reader     runs a node, reads and lists keys, and gets evicted rows from other nodes
  writer     also writes keys, can fence, and passes evicted rows on
  owner      also runs fold bucket, which creates, changes, compacts and removes the bucket and its side buckets
  fencer     reads and installs the fencing token, but can't write rows or run a node
  syncer     lets a reader call Sync on a replicated bucket
  node       joins the fleet; add it to reader, writer or owner
  observer   runs fold wait, fold top --bucket and fold verify --fleet
  operator   also forgets nodes
  session    opens sessions, and deletes the rows of dead ones; add it to writer
  leader     campaigns; add it to writer
  restorer   restores the artifacts in NATS; reader includes it
  exporter   lets a reader pass evicted rows on, and publish artifacts

The user gets each role on each bucket. An existing user, named with --user, keeps its other permissions. If its login
could grow too large, the nsc command also removes the subjects that a wildcard replaces. With --domain, each subject is
printed with and without the domain, since a server in that domain checks the latter. The command ignores the
environment and contexts.`, 0, &f.json,
		func(context.Context, []string) error { return p.permissions(f) })
	flags := c.Flags()
	flags.StringSliceVar(&f.Buckets, "bucket", nil, "comma-separated bucket `names`")
	flags.StringSliceVar(&f.roles, "role", nil, "comma-separated `roles`, as listed above")
	flags.StringVar(&f.format, "format", "server", "output `format`: server, nsc or accounts")
	flags.StringVar(&f.name, "user", "", "`name` of an existing user to whose permissions nsc adds these (default: add the user BUCKET-ROLE)")
	flags.StringVar(&f.Domain, "domain", "", "JetStream `domain` that the user's client names")
	flags.StringVar(&f.APIPrefix, "js-api-prefix", "", "`prefix` under which the user's account imports JetStream")
	flags.StringVar(&f.InboxPrefix, "inbox-prefix", "_INBOX", "`prefix` of the user's reply subjects")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	return c
}

func (p *program) permissions(f *permissionsFlags) error {
	for _, role := range f.roles {
		f.Roles = append(f.Roles, natsperm.Role(role))
	}
	allow, err := f.LoginPermissions()
	whole, lean := f.User, f.User
	lean.Lean = true
	login := allow
	if err == nil && !allow.Fits() { // few buckets evict, and a user who can't log in has no use for any right
		login, err = lean.LoginPermissions()
	}
	isLean := !allow.Fits() && login.Fits() && (f.json || f.format == "nsc")
	if isLean {
		allow = login
	}
	switch {
	case err != nil:
		return cli.Usage("see fold permissions --help", "%w", err)
	case f.format != "server" && f.format != "nsc" && f.format != "accounts":
		return cli.Usage("use --format server, nsc or accounts, or --json", "unknown format %q", f.format)
	case f.name != "" && f.format != "nsc":
		return cli.Usage("add --format nsc, or leave --user out", "--user applies only to nsc")
	case strings.ContainsFunc(f.name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return cli.Usage("nsc list users shows the names", "user %q has an unprintable character", f.name)
	case f.json:
		p.PrintJSON(allow)
	case f.name != "":
		existing := whole
		existing.Lean = isLean
		update, err := existing.Update()
		if err != nil {
			return err
		}
		f.printNSC(p.Result, update)
		if len(update.Remove) > 0 {
			fmt.Fprintln(p.Stderr, "warning: nsc also removes the subjects of --rm from the user's deny lists")
			fmt.Fprintln(p.Stderr, "hint: if you have denied the user one of them, leave out that line")
		}
	case f.format == "nsc":
		f.printNSC(p.Result, natsperm.Update{Permissions: allow})
	case f.format == "accounts":
		accounts, err := f.Accounts()
		if err != nil {
			return cli.Usage("leave that role out, and print its permissions without --format", "%w", err)
		}
		fmt.Fprint(p.Result, accounts)
		return nil
	default:
		fmt.Fprint(p.Result, serverBlock(allow))
	}
	if isLean {
		fmt.Fprintln(p.Stderr, "warning: to fit in a JWT user's login, these permissions leave out what nodes need "+
			"to pass on the rows that a bucket has evicted or lost")
		fmt.Fprintln(p.Stderr, "hint: if a bucket has a max age or discards old values,", splitAdvice(whole))
	}
	if !login.Fits() {
		fmt.Fprintf(p.Stderr, "warning: a JWT user with these permissions needs about %d bytes to log in, and a server's max_control_line is %d by default\n",
			allow.LoginBytes(), natsperm.MaxLoginBytes)
		fmt.Fprintf(p.Stderr, "hint: raise that limit, or %s\n", splitAdvice(lean))
	}
	return nil
}

// splitAdvice says how to divide a valid user into several whose logins fit.
func splitAdvice(u natsperm.User) string {
	fits := func(buckets ...string) bool {
		part := u
		part.Buckets = buckets
		allow, err := part.LoginPermissions()
		return err == nil && allow.Fits()
	}
	var groups []string
	first := 0
	for i, bucket := range u.Buckets {
		if !fits(bucket) {
			return "make several users, each with one bucket and fewer roles"
		}
		if i == len(u.Buckets)-1 || !fits(u.Buckets[first:i+2]...) {
			groups = append(groups, "--bucket "+strings.Join(u.Buckets[first:i+1], ","))
			first = i + 1
		}
	}
	return "make one user with " + strings.Join(groups, " and one with ")
}

// serverBlock returns the permissions for a user's entry in the server's configuration.
func serverBlock(allow natsperm.Permissions) string {
	return fmt.Sprintf("permissions: {\n  publish: {allow: [\n    \"%s\"\n  ]}\n  subscribe: {allow: [\"%s\"]}\n}\n",
		strings.Join(allow.Publish, "\"\n    \""), strings.Join(allow.Subscribe, `", "`))
}

// printNSC prints a command for a POSIX shell.
func (f *permissionsFlags) printNSC(w io.Writer, update natsperm.Update) {
	verb, name := "edit", f.name
	if name == "" {
		verb, name = "add", f.Buckets[0]+"-"+strings.Join(f.roles, "-")
	}
	fmt.Fprintf(w, "nsc %s user --name %s \\\n", verb, shell.Quote(name))
	for _, subject := range update.Remove {
		fmt.Fprintf(w, "  --rm '%s' \\\n", subject)
	}
	for _, subject := range update.Publish {
		fmt.Fprintf(w, "  --allow-pub '%s' \\\n", subject)
	}
	fmt.Fprintf(w, "  --allow-sub '%s'\n", strings.Join(update.Subscribe, "' \\\n  --allow-sub '"))
}
