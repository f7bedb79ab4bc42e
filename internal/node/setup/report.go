package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/sys/failure"
	"github.com/typedfold/fold/internal/sys/human"
)

// Report describes a bucket, its side buckets and its account.
type Report struct {
	Bucket string `json:"bucket"`
	// OK is true if the verb has done all that was asked. For Check and Fix, that means that all findings are notes.
	OK            bool     `json:"ok"`
	ServerVersion string   `json:"server_version,omitempty"`
	Account       *Room    `json:"account,omitempty"`
	Streams       []Stream `json:"streams"`
	// Findings are in the order in which to mend them.
	Findings []Finding `json:"findings"`
}

// Stream is the data bucket or a side bucket.
type Stream struct {
	Name   string `json:"name"`
	Domain string `json:"domain,omitempty"`
	// Feature is "data" for the data bucket.
	Feature  string `json:"feature"`
	State    State  `json:"state"`
	MirrorOf string `json:"mirror_of,omitempty"`
	Storage  string `json:"storage,omitempty"`
	Replicas int    `json:"replicas,omitempty"`
	Keys     uint64 `json:"keys"`
	Bytes    uint64 `json:"bytes"`
	MaxBytes int64  `json:"max_bytes,omitempty"`
}

// State says whether a stream exists.
type State string

const (
	Present State = "present"
	Absent  State = "absent"
	Created State = "created"
	Removed State = "removed"
	Foreign State = "foreign" // it has the name of a side bucket, but is not proven to be one
	Unknown State = "unknown" // it could not be read
)

const dataFeature = "data"

// describe describes a stream beside b. info is nil if it is absent.
func (b *Bucket) describe(name, feature string, info *jetstream.StreamInfo) Stream {
	s := Stream{Name: name, Domain: b.domain(), Feature: feature, State: Absent}
	if info == nil {
		return s
	}
	s.State, s.Storage, s.Replicas = Present, storageName(info.Config.Storage), info.Config.Replicas
	s.Keys, s.Bytes, s.MaxBytes = info.State.NumSubjects, info.State.Bytes, max(info.Config.MaxBytes, 0)
	if m := info.Config.Mirror; m != nil {
		s.MirrorOf = m.Name
	}
	return s
}

// Level is the weight of a finding.
type Level string

const (
	Problem   Level = "problem"
	Note      Level = "note" // it matters only to those who use a certain feature
	Unchecked Level = "unchecked"
	Fixed     Level = "fixed"
)

// Finding is something that is wrong, or that could not be checked.
type Finding struct {
	Level Level `json:"level"`
	// Subject is "server", "account" or the name of a stream, and Topic is what was checked of it.
	Subject string `json:"subject"`
	Topic   string `json:"topic"`
	Text    string `json:"text"`
	Hint    string `json:"hint,omitempty"`

	// mend is nil unless Fix can mend it.
	mend func(context.Context) error
	// done says what mend has changed. now is the subject after that.
	done func(now Stream) string
	// doneHint replaces Hint once the finding is mended.
	doneHint string
}

// saying returns a Finding.done with a fixed text.
func saying(format string, args ...any) func(Stream) string {
	text := fmt.Sprintf(format, args...)
	return func(Stream) string { return text }
}

// stream returns the zero value if the report has no stream of that name.
func (r *Report) stream(name string) Stream {
	for _, s := range r.Streams {
		if s.Name == name {
			return s
		}
	}
	return Stream{}
}

func (f Finding) key() string { return f.Subject + " " + f.Topic }

func (r *Report) add(findings ...Finding) { r.Findings = append(r.Findings, findings...) }

// Has reports whether there is a finding of that level.
func (r *Report) Has(level Level) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return f.Level == level })
}

// unchecked reports that err kept a subject beside b from being checked.
func (b *Bucket) unchecked(subject, topic string, err error) Finding {
	hint := cmp.Or(b.advice(err), "run the command again once the servers answer")
	return Finding{Level: Unchecked, Subject: subject, Topic: topic, Text: err.Error(), Hint: hint}
}

// advice returns the hint for an error of a request about b or a side bucket of it, or "".
func (b *Bucket) advice(err error) string {
	switch {
	case errors.Is(err, nats.ErrPermissionViolation):
		return b.roleAdvice(natsperm.Owner)
	case hasCode(err, codeNoFileRoom), hasCode(err, codeNoMemoryRoom):
		return "give a smaller --max-bytes, or make room in the account and on its servers; each replica may count"
	case hasCode(err, codeNoPeers), hasCode(err, codeNotClustered):
		return "start as many servers as --replicas in one cluster, with room for the bucket and with its --cluster and --tags"
	case hasCode(err, codeMaxBytesRequired):
		return "give a size limit, such as --max-bytes 10MB"
	}
	return failure.Hint(err)
}

// roleAdvice returns the hint for a user who lacks the permissions of a role.
func (b *Bucket) roleAdvice(role natsperm.Role) string {
	const format = "use a NATS user with the permissions that this prints: fold permissions --role %s --bucket %s"
	return fmt.Sprintf(format, role, b.nameAndFlags())
}

const (
	codeNoPeers          jetstream.ErrorCode = 10005
	codeNoMemoryRoom     jetstream.ErrorCode = 10028
	codeNoFileRoom       jetstream.ErrorCode = 10047
	codeNotClustered     jetstream.ErrorCode = 10074
	codeMaxBytesRequired jetstream.ErrorCode = 10113
)

// advised returns err with the hint of advice, or nil if err is nil.
func (b *Bucket) advised(err error) error {
	if err == nil {
		return nil
	}
	return &hinted{err, b.advice(err)}
}

func size[T int64 | uint64](n T) string { return human.Bytes(uint64(max(n, 0))) }

// finding returns a finding about the data bucket.
func (b *Bucket) finding(level Level, topic, hint, format string, args ...any) Finding {
	return Finding{Level: level, Subject: b.stream, Topic: topic, Text: b.String() + " " + fmt.Sprintf(format, args...), Hint: hint}
}
