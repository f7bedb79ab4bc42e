package sidebucket

import (
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/runtime/kv"
)

var (
	// ErrMissing means that a side bucket does not exist. Such an error also matches kv.ErrBucketNotFound.
	ErrMissing = errors.New("the side bucket does not exist")
	// ErrNoData means that the data bucket does not exist. Such an error also matches kv.ErrBucketNotFound.
	ErrNoData = errors.New("the data bucket does not exist")
	// ErrForeign means that a user's own bucket has the name of a side bucket.
	ErrForeign = errors.New("the bucket is not a side bucket")
	// ErrNoRoom means that a limit of the account or the servers refuses a side bucket.
	ErrNoRoom = errors.New("no room for the side bucket")
	// ErrSettings means that a side bucket has a [Finding] that was not mended.
	ErrSettings = errors.New("the side bucket has the wrong settings")
	// ErrIncomplete means that a move of the roster to other storage is running, or was interrupted.
	ErrIncomplete = errors.New("the roster may be incomplete")
)

// Error is a failure that an operator can mend. It matches one of this package's sentinels, and its cause.
type Error struct {
	// Limit names the limit, such as "max_streams", if the error matches ErrNoRoom.
	Limit string

	text, hint string
	matches    []error
}

func (e *Error) Error() string { return e.text }

func (e *Error) Unwrap() []error { return e.matches }

// Hint returns advice for the operator.
func (e *Error) Hint() string { return e.hint }

// command returns a call of fold bucket for the data bucket.
func (s *Set) command(verb string, flags ...string) string {
	words := append([]string{"fold bucket", verb, s.data}, flags...)
	words = append(words, jsapi.Flags(s.prefix)...)
	return strings.Join(words, " ")
}

const asOwner = "with the role owner, run: "

// CreateHint returns the advice for a side bucket that is missing.
func (s *Set) CreateHint(k Kind) string { return asOwner + s.command("create", "--with", k.Feature()) }

func (s *Set) missing(k Kind) *Error {
	return &Error{
		text:    fmt.Sprintf("bucket %q, for %s, does not exist", s.bucket(k), k.Purpose()),
		hint:    s.CreateHint(k),
		matches: []error{ErrMissing, kv.ErrBucketNotFound},
	}
}

func (s *Set) noData() error {
	return &Error{
		text:    fmt.Sprintf("bucket %q does not exist", s.data),
		hint:    "check the name and the server, and restore the bucket if it was lost; to make a new one, run: " + s.command("create"),
		matches: []error{ErrNoData, kv.ErrBucketNotFound},
	}
}

func (s *Set) foreign(k Kind, why string) error {
	return &Error{
		text: fmt.Sprintf("bucket %q is needed for %s, but seems to be another program's: %s", s.bucket(k), k.Purpose(), why),
		hint: fmt.Sprintf("use another name for it or for %q; or, if fold may overwrite and delete all of it, run: nats stream edit %s --description %q",
			s.data, s.stream(k), s.description(k)),
		matches: []error{ErrForeign},
	}
}

// The limits for which JetStream refuses a stream, by their error codes.
var limitsByCode = map[jetstream.ErrorCode]string{10027: "max_streams", 10028: "max_mem", 10047: "max_file", 10122: "max_stream_bytes"}

// codeNoPeers is how a cluster reports that too few of its servers have room, or are up.
const codeNoPeers = 10005

// limitOf returns the name of the limit that caused err, or "".
func limitOf(err error) string {
	api, ok := errors.AsType[*jetstream.APIError](err)
	switch {
	case !ok:
		return ""
	case api.ErrorCode == codeNoPeers && !strings.Contains(api.Description, "offline"):
		return "Placement"
	}
	return limitsByCode[api.ErrorCode]
}

// notCreated explains why a side bucket with the settings c was not created.
func (s *Set) notCreated(k Kind, c *jetstream.StreamConfig, err error) error {
	if errors.Is(err, nats.ErrPermissionViolation) {
		e := s.missing(k)
		e.text += ", and " + err.Error()
		e.matches = append(e.matches, err)
		return e
	}
	limit := limitOf(err)
	if limit == "" {
		return fmt.Errorf("create bucket %q: %w", s.bucket(k), err)
	}
	hint := "make room in the account; to see its limits, run: " + s.command("check")
	if limit == "Placement" && c.Replicas > 1 {
		hint = "raise the servers' max_file_store or max_ha_assets; or, to do without replicas, run: " +
			s.command("check", "--fix", "--replicas", "1")
	}
	return &Error{
		Limit: limit,
		text: fmt.Sprintf("bucket %q, for %s, can't be created with %d bytes and %s (%s): %v",
			s.bucket(k), k.Purpose(), c.MaxBytes, replicasText(c.Replicas), limit, err),
		hint:    hint,
		matches: []error{ErrNoRoom, err},
	}
}

// notMended reports a finding. cause is why an update failed, or nil if none was tried.
func (s *Set) notMended(f Finding, cause error) error {
	e := &Error{text: f.Text, hint: asOwner + s.command("check", "--fix"), matches: []error{ErrSettings}}
	if cause == nil {
		return e
	}
	e.matches = append(e.matches, cause)
	if !errors.Is(cause, nats.ErrPermissionViolation) { // most nodes are not meant to have that right
		e.text += "; the update failed: " + cause.Error()
	}
	e.Limit = limitOf(cause)
	if e.Limit != "" {
		e.hint = "make room in the account; then, " + e.hint
		e.matches = append(e.matches, ErrNoRoom)
	}
	return e
}
