package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/sys/shell"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/fleet"
)

var (
	// urlLogin matches the user and password, or the token, of each URL in a list. Its groups are what precedes them.
	urlLogin = regexp.MustCompile(`(^|,)(\s*\w+://)?(?:[^@/]*,[^,/]*|[^,]*)@`)
	// shellWord matches one word of a command, with its quotes.
	shellWord = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\;&` + "`" + `])+`)
	// printedCommand matches a command in a text, as its second group. The command is in backquotes, or else it follows a
	// colon or && and ends at a semicolon or with its line.
	printedCommand = regexp.MustCompile("(`|: +|&& )((?:fold|nats)(?: " + shellWord.String() + ")+)")
)

// The flags that a printed command repeats. Each entry has all names of one flag, and the first is the one that nats knows.
var (
	connectionFlags = [][]string{
		{"server"}, {"context"}, {"no-context"}, {"js-domain", "domain"}, {"creds"}, {"nkey"}, {"user"},
		{"inbox-prefix"}, {"tlsca"}, {"tlscert"}, {"tlskey"}, {"tlsfirst"}, {"js-api-prefix"},
	}
	// apiFlags say where the JetStream API is. A command takes only one of them.
	apiFlags = []string{"js-domain", "domain", "js-api-prefix"}
	// --token is left out: to the nats command it is a credential, so it may hold one by mistake.
	dataFlags = [][]string{{"bucket"}, {"schema"}, {"empty-put-is-tombstone"}, {"fencing-token"}}
)

// commandLine returns a fold command that goes where the running one goes.
func (p *program) commandLine(args ...string) string {
	return p.direct("fold " + shell.Words(args...))
}

// backquoted is commandLine for the middle of a sentence.
func (p *program) backquoted(args ...string) string { return "`" + p.commandLine(args...) + "`" }

// directAll makes each command in a text go where the running one goes. Every hint passes through it before it is printed,
// since the library does not know the flags. A second pass changes nothing.
func (p *program) directAll(text string) string {
	return printedCommand.ReplaceAllStringFunc(text, func(match string) string {
		parts := printedCommand.FindStringSubmatch(match)
		return parts[1] + p.direct(parts[2])
	})
}

// directDetails calls directAll for the reasons of the nodes' rejections, which may end in a command.
func (p *program) directDetails(r *fleet.Report) {
	if r == nil {
		return
	}
	for i, n := range r.Rejected {
		r.Rejected[i].Detail = p.directAll(n.Detail)
	}
}

// direct adds the running command's flags to a command that takes them and lacks them. It replaces the word DIR with the
// running command's store, and gives fold log that command's table too.
func (p *program) direct(command string) string {
	words := shellWord.FindAllString(command, -1)
	if p.running == nil || slices.Contains(words, "--help") {
		return command
	}
	if i := slices.Index(words, "DIR"); i >= 0 && strings.HasPrefix(p.running.Use, p.running.Name()+" DIR ") {
		words[i] = shell.Words(p.running.Flags().Arg(0))
		if table := p.running.Flags().Arg(1); words[1] == "log" && tableName.MatchString(table) { // so that it decodes the values
			words = slices.Insert(words, i+1, table)
		}
	}
	flags := connectionFlags
	takes := func(string) bool { return true }
	if words[0] == "fold" {
		verb, _, err := p.running.Root().Find(words[1:])
		if err != nil {
			return command
		}
		flags = slices.Concat(dataFlags, connectionFlags)
		takes = func(name string) bool {
			flag := verb.Flag(name)
			if flag == nil {
				return false
			}
			_, onlyForBucket := flag.Annotations[namesTheBucket]
			return !onlyForBucket || !slices.Contains(words, "--bucket")
		}
	}
	for _, names := range flags {
		given := slices.IndexFunc(names, p.running.Flags().Changed)
		rivals := names
		if slices.Contains(apiFlags, names[0]) {
			rivals = apiFlags
		}
		present := slices.ContainsFunc(rivals, func(name string) bool { return slices.Contains(words, "--"+name) })
		if given < 0 || present {
			continue
		}
		if words[0] == "fold" && takes(names[given]) {
			words = append(words, p.repeatFlag(names[given], names[given])...)
		} else if i := slices.IndexFunc(names, takes); i >= 0 {
			words = append(words, p.repeatFlag(names[given], names[i])...)
		}
	}
	return strings.Join(words, " ")
}

// repeatFlag returns the shell words for a flag of the running command, under the name as. They have no secret.
func (p *program) repeatFlag(name, as string) []string {
	value := p.running.Flag(name).Value
	text := value.String()
	switch {
	case value.Type() == "bool" && text == "true":
		return []string{"--" + as}
	case value.Type() != "string" || text == "":
		return nil
	case name == "user" && p.env("NATS_PASSWORD") == "": // without a password it may be a token
		return nil
	case name == "server":
		text = urlLogin.ReplaceAllString(text, "$1$2")
	}
	return []string{"--" + as, shell.Words(text)}
}

// tokenHint returns the advice for a write with the wrong fencing token. installed is the bucket's, or "".
func tokenHint(bucket, installed string) string {
	if installed == "" {
		return "the bucket has no fencing token; if it is the right bucket, run the command without one; a token for the login belongs in NATS_TOKEN"
	}
	return "if you may write, give --fencing-token what `fold token " + bucket + "` prints"
}

// installedToken returns the token that refused a write, or "".
func installedToken(err error) string {
	if fenced, ok := errors.AsType[*runtime.FencedError](err); ok {
		return fenced.Installed
	}
	return ""
}
