package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/nova/jslog"
	"github.com/typedfold/fold/internal/nova/node"
	"github.com/typedfold/fold/internal/nova/sequencer"
)

// documented returns the operations of openapi.yaml, as "METHOD /path", with their statuses. The document has a fixed layout:
// paths are indented by two spaces, methods by four, statuses by eight.
func documented(t *testing.T) map[string][]string {
	t.Helper()
	path, method := regexp.MustCompile(`^  (/\S*):$`), regexp.MustCompile(`^    (get|put|post|delete):$`)
	status := regexp.MustCompile(`^        "(\d{3})":`)
	operations := map[string][]string{}
	var at, operation string
	for line := range strings.SplitSeq(string(openAPI), "\n") {
		if m := path.FindStringSubmatch(line); m != nil {
			at = m[1]
		} else if m := method.FindStringSubmatch(line); m != nil {
			operation = strings.ToUpper(m[1]) + " " + at
			operations[operation] = nil
		} else if m := status.FindStringSubmatch(line); m != nil {
			operations[operation] = append(operations[operation], m[1])
		}
	}
	return operations
}

func TestOpenAPIHasEveryRoute(t *testing.T) {
	s := newServer(nil, Options{})
	want := slices.AppendSeq(slices.Collect(maps.Keys(s.handlers())), maps.Keys(s.probes()))
	slices.Sort(want)
	if got := slices.Sorted(maps.Keys(documented(t))); !slices.Equal(got, want) {
		t.Fatalf("the document has %q, the server %q", got, want)
	}
}

// TestOpenAPIInputs compares what the document allows in a request with what the server does.
func TestOpenAPIInputs(t *testing.T) {
	find := func(pattern string) (all []string) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(openAPI), -1) {
			all = append(all, m[1])
		}
		slices.Sort(all)
		return all
	}
	want := slices.Concat(slices.Collect(maps.Values(parameters))...)
	slices.Sort(want)
	if got := find(`name: (\w+),?\s+in: query`); !slices.Equal(got, slices.Compact(want)) {
		t.Errorf("the document has the parameters %q, the server %q", got, want)
	}
	want = []string{"Batch", "Header", "Record", "Retention", "StreamConfig", "Token"}
	if got := find(`(\w+):\s+type: object\s+additionalProperties: false`); !slices.Equal(got, want) {
		t.Errorf("%q refuse unknown fields, want %q", got, want)
	}
	patterns := find(`in: path.*pattern: "(.*)"`)
	if len(patterns) != 2 || patterns[0] != patterns[1] {
		t.Fatalf("patterns of names: %q", patterns)
	}
	re := regexp.MustCompile(patterns[0])
	for _, name := range []string{"", "aZ0_-", "a.b", "é", strings.Repeat("a", 64), strings.Repeat("a", 65)} {
		if err := nova.CheckName("stream", name); re.MatchString(name) != (err == nil) {
			t.Errorf("the pattern disagrees on %q: %v", name, err)
		}
	}
}

// TestOpenAPIHasEveryStatus compares the statuses of problems, apart from that of a client that is gone, with the document.
func TestOpenAPIHasEveryStatus(t *testing.T) {
	statuses := map[string]bool{}
	for _, err := range []error{
		nova.Fenced(""), &nova.Error{Code: nova.CodeMissed}, nova.NotWritten(nil), nova.MaybeWritten(nil),
		nova.ErrInvalid, &nova.Error{Code: nova.CodeTooLarge}, errNotJSON, errUnauthenticated, errForbidden, jslog.ErrNotFound, jslog.ErrExists,
		&nova.Error{Code: nova.CodeOutOfRange}, busy(1, "read"), jslog.ErrDamaged, nats.ErrTimeout, context.DeadlineExceeded, errors.New("any"),
	} {
		p := node.ErrorOf(err)
		statuses[fmt.Sprint(statusOf(p))] = true
		if !strings.Contains(string(openAPI), string(p.Code)) {
			t.Errorf("the document does not name code %s", p.Code)
		}
	}
	inDocument := map[string]bool{}
	for operation, list := range documented(t) {
		for _, s := range list {
			if s >= "400" {
				inDocument[s] = true
			}
		}
		if !slices.ContainsFunc(list, func(s string) bool { return s < "300" }) {
			t.Errorf("%s has no success", operation)
		}
	}
	if !maps.Equal(statuses, inDocument) {
		t.Fatalf("problems have %v, the document has %v", statuses, inDocument)
	}
}

// TestProblems checks the form of errors over HTTP.
func TestProblems(t *testing.T) {
	at := nova.Position{SeqNum: 7, Timestamp: 9}
	for _, c := range []struct {
		err  error
		want string
	}{
		{nova.Missed(3, at), `412 {"code":"seq_num_mismatch","message":"match_seq_num 3 missed: the tail is 7","tail":{"seq_num":7,"timestamp":9}}`},
		{nova.Fenced("t"), `412 {"code":"fencing_token_mismatch","message":"fenced out: the installed fencing token is \"t\"","fencing_token":"t"}`},
		{nova.Fenced(""), `412 {"code":"fencing_token_mismatch","message":"fenced out: no fencing token is installed","fencing_token":""}`},
		{
			nova.OutOfRange(9, nova.Position{SeqNum: 2, Timestamp: 1}, at),
			`416 {"code":"out_of_range","message":"record 9 is out of range: the stream starts at 2 and its tail is 7","tail":{"seq_num":7,"timestamp":9},"first":{"seq_num":2,"timestamp":1}}`,
		},
		{nova.MaybeWritten(sequencer.ErrTimeout), `503 {"code":"unavailable","message":"the outcome is unknown: no answer from the log","outcome":"unknown"}`},
		{nova.NotWritten(sequencer.ErrStopped), `503 {"code":"unavailable","message":"nothing was written: leader stopped","outcome":"nothing_written"}`},
		{
			nova.MaybeWritten(fmt.Errorf("append: %w", jslog.ErrNotFound)),
			`503 {"code":"unavailable","message":"the outcome is unknown: append: stream not found","outcome":"unknown"}`,
		},
		{nova.MaybeWritten(nova.ErrInvalid), `503 {"code":"unavailable","message":"the outcome is unknown: invalid argument","outcome":"unknown"}`},
		{nova.NotWritten(jslog.ErrDamaged), `500 {"code":"data_loss","message":"wrapped: nothing was written: stream damaged"}`},
		{nova.MaybeWritten(jslog.ErrDamaged), `503 {"code":"unavailable","message":"the outcome is unknown: stream damaged","outcome":"unknown"}`},
		{fmt.Errorf("frame 1: %w", frame.ErrCorrupt), `500 {"code":"data_loss","message":"wrapped: frame 1: corrupt frame"}`},
		{
			nova.NotWritten(&jslog.SetupError{Err: errors.New("too many streams"), Remedy: "raise max_streams"}),
			`403 {"code":"permission_denied","message":"too many streams; raise max_streams","outcome":"nothing_written"}`,
		},
		{busy(1, "read"), `429 {"code":"busy","message":"the server is busy: its limit is 1 read","outcome":"nothing_written"}`},
		{fmt.Errorf("frame 1: %w", nats.ErrReconnectBufExceeded), `503 {"code":"unavailable","message":"the log can't be reached"}`},
		{jslog.ErrNotFound, `404 {"code":"not_found","message":"stream not found"}`},
		{errors.New("secret"), `500 {"code":"internal","message":"internal error"}`},
		{errUnauthenticated, `401 {"code":"unauthenticated","message":"a known bearer token is needed"}`},
		{errForbidden, `403 {"code":"permission_denied","message":"the bearer token does not allow this"}`},
	} {
		w := httptest.NewRecorder()
		writeProblem(w, node.ErrorOf(fmt.Errorf("wrapped: %w", c.err)))
		if got := fmt.Sprint(w.Code, " ", strings.TrimSpace(w.Body.String())); got != c.want {
			t.Errorf("%s\nnot\n%s", got, c.want)
		}
	}
}
