package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/sys/shell"
)

// hintError adds a hint to an error without deciding its exit code.
type hintError struct {
	error
	hint string
}

func (e *hintError) Unwrap() error { return e.error }
func (e *hintError) Hint() string  { return e.hint }

// hintOf returns advice for the error of a verb, or "".
func hintOf(verb *cobra.Command, err error) string {
	hints := []string{hintOfKind(verb, err)}
	if failureOf(err, codeOf(err)).Outcome == nova.OutcomeUnknown {
		hints = append(hints, hintOfLateWrite(verb, err))
	}
	late := errors.As(err, new(*timeoutError)) || connect.CodeOf(err) == connect.CodeDeadlineExceeded ||
		errors.Is(err, client.ErrUnavailable) && errors.Is(err, context.DeadlineExceeded)
	if late {
		hints = append(hints, "try a longer --timeout")
	}
	return strings.Join(slices.DeleteFunc(hints, func(hint string) bool { return hint == "" }), "; ")
}

// hintOfLateWrite returns advice for a write with an unknown outcome, which can still happen after a read or a retry.
func hintOfLateWrite(verb *cobra.Command, err error) string {
	switch verb.Name() {
	case "fence":
		return "the first attempt can still arrive and replace a newer token"
	case "rm", "trim":
		return "the first attempt can still arrive, so don't create another stream at this address"
	case "append":
		return "the records can still be stored, even after a read; " + hintOfRepeatedAppend(verb, err)
	}
	return ""
}

func hintOfRepeatedAppend(verb *cobra.Command, err error) string {
	if !verb.Flags().Changed("match-seq-num") {
		return "a retry can store them twice, unless every attempt has the same --match-seq-num"
	}
	if part, ok := errors.AsType[*partialError](err); ok && part.done.Records > 0 {
		return fmt.Sprintf("remove the first %s from the input, and try again with --match-seq-num %d",
			records(part.done.Records), part.done.End.SeqNum)
	}
	return "try again with the same --match-seq-num"
}

// readFirst begins the advice for a failed match.
const readFirst = "others wrote meanwhile, or an earlier attempt did: " +
	"read what was written, leave out your records that are there"

func hintOfKind(verb *cobra.Command, err error) string {
	var h interface{ Hint() string }
	if errors.As(err, &h) {
		return h.Hint()
	}
	var seq *client.SequenceError
	var fenced *client.FenceError
	var rejected *client.ServerError
	var part *partialError
	addr := verb.Flags().Arg(0)
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return "pass the server's certificate authority with --ca FILE, or the certificate itself if it is self-signed"
	case errors.As(err, new(x509.HostnameError)):
		return "the certificate is not valid for the host in the server's URL"
	case errors.As(err, new(tls.AlertError)):
		return "the server may require a client certificate, or reject this one; check --cert and --key"
	case errors.As(err, new(tls.RecordHeaderError)), strings.Contains(err.Error(), "server gave HTTP response to HTTPS client"): // net/http's, which has no type
		return "the server does not use TLS; use a URL with http://"
	case errors.Is(err, client.ErrNeedsHTTP2):
		return "turn on HTTP/2 (gRPC) on both sides of the proxy, or give --server the address of nova serve itself"
	case errors.As(err, &seq) && !seq.Resent && errors.As(err, &part) && part.done.Records > 0:
		return fmt.Sprintf("%s, remove the first %s from the input, and try again with --match-seq-num %d",
			readFirst, records(part.done.Records), seq.Tail.SeqNum)
	case errors.As(err, &seq) && verb.Name() == "bench":
		return "others write to this stream; without an address, bench uses a stream of its own"
	case errors.As(err, &seq) && !seq.Resent:
		return fmt.Sprintf("%s, and try again with --match-seq-num %d", readFirst, seq.Tail.SeqNum)
	case errors.As(err, &fenced) && fenced.Installed == "" && flagOf(verb, "fencing-token") != "":
		return "the stream has no fencing token: leave out --fencing-token, or install your token with " + commandLine(verb, "fence", addr, flagOf(verb, "fencing-token"))
	case errors.Is(err, client.ErrFencedOut):
		return "another writer holds the fence: " + commandLine(verb, "token", addr) + " prints its token; to take over, see `nova fence --help`"
	case errors.Is(err, client.ErrNotFound) && addr != "":
		return commandLine(verb, "ls") + " lists the streams, and " + commandLine(verb, "create", addr) + " creates this one"
	case errors.As(err, &rejected) && strings.Contains(rejected.Message, jslog.ErrEmptied.Error()) && addr != "":
		return beginAgain(verb, addr, rejected.Message)
	case strings.Contains(err.Error(), "not supported in non-clustered mode"): // NATS's error reaches the client only as text
		return "use --replicas 1; more copies need a server that was started on a cluster (nova serve --nats URL)"
	case errors.As(err, &rejected) && rejected.Code == connect.CodeUnauthenticated.String():
		return "give the bearer token by --token-file or NOVA_TOKEN"
	case errors.As(err, &rejected) && rejected.Code == connect.CodePermissionDenied.String() &&
		strings.Contains(rejected.Message, nova.TextToken):
		return "check the token's permissions for this namespace in the server's --auth file"
	case notSent(err):
		return "is nova serve running there? Set its URL with --server or NOVA_SERVER"
	}
	return ""
}

// createFlag matches a setting of a stream in the text of jslog.ErrEmptied.
var createFlag = regexp.MustCompile(` --(memory|(replicas|max-age|max-bytes|max-records)=[\w.µ]+)`)

// beginAgain returns the commands that replace an emptied stream by a new one, with the settings in the message.
func beginAgain(failed *cobra.Command, addr, message string) string {
	create := strings.TrimSuffix(commandLine(failed, "create", addr), "`")
	create += strings.Join(createFlag.FindAllString(message, -1), "") + "`"
	return "stop the stream's writers, since a new stream has no fence; then run " +
		commandLine(failed, "rm", addr) + " and " + create
}

// commandLine returns a command in backquotes that reaches the same server as the verb that failed.
func commandLine(failed *cobra.Command, verb string, args ...string) string {
	words := []string{"nova", verb}
	for _, name := range []string{"server", "token-file", "ca", "cert", "key"} {
		if value := flagOf(failed, name); value != "" {
			words = append(words, "--"+name, shell.Words(value))
		}
	}
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			words = append(words, "--")
		}
		words = append(words, shell.Words(arg))
	}
	return "`" + strings.Join(words, " ") + "`"
}

func flagOf(verb *cobra.Command, name string) string {
	value, _ := verb.Flags().GetString(name) // empty if the verb has no such flag
	return value
}
