package main

import (
	"regexp"
	"strings"
)

var (
	plainWord = regexp.MustCompile(`^[\w./:@%+,=-]+$`)
	// urlLogin matches the user and password, or the token, of each URL in a list. Its groups are what precedes them.
	urlLogin = regexp.MustCompile(`(^|,)(\s*\w+://)?[^,]*@`)
)

// commandLine returns a command for a hint, which reaches the same server as the running one. It has no password or token.
func (f *serverFlags) commandLine(env func(string) string, args ...string) string {
	words := append([]string{"fold"}, args...)
	for _, flag := range [][2]string{
		{"--server", urlLogin.ReplaceAllString(f.server, "$1$2")}, {"--context", f.context}, {"--domain", f.domain},
		{"--creds", f.creds}, {"--nkey", f.nkey}, {"--inbox-prefix", f.inboxPrefix},
		{"--tlsca", f.ca}, {"--tlscert", f.cert}, {"--tlskey", f.certKey},
	} {
		if flag[1] != "" {
			words = append(words, flag[:]...)
		}
	}
	if f.user != "" && env("NATS_PASSWORD") != "" { // without a password it may be a token
		words = append(words, "--user", f.user)
	}
	if f.noContext {
		words = append(words, "--no-context")
	}
	if f.tlsFirst {
		words = append(words, "--tlsfirst")
	}
	for i, word := range words {
		if !plainWord.MatchString(word) {
			words[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// pairCommand returns, in backquotes, a command line for a verb that takes a store and its bucket.
func (f *changeFlags) pairCommand(env func(string) string, args ...string) string {
	if f.bucket != "" {
		args = append(args, "--bucket", f.bucket)
	}
	if f.emptyPutIsTombstone {
		args = append(args, "--empty-put-is-tombstone")
	}
	return "`" + f.commandLine(env, args...) + "`"
}
