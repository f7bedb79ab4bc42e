package natskv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// A bucket's keys are usually stored under $KV.<bucket>. Mirrors, sources and subject transforms can change that.

// maxMirrors bounds a chain of mirrors, which can form a cycle across domains.
const maxMirrors = 8

// locate sets the subjects that the bucket's keys are stored under and written to.
func (b *Bucket) locate(ctx context.Context, c *jetstream.StreamConfig) (err error) {
	target := b
	if m := c.Mirror; m == nil {
		b.prefix, err = b.streamKeys(c)
	} else if target, err = b.originOf(m); err == nil {
		b.origin.Store(target)
		b.prefix, err = b.mirrorKeys(ctx, m, target)
	}
	if err != nil {
		return err
	}
	b.putPrefix = target.ownPrefix()
	if !target.api.IsDefault() {
		b.putPrefix = target.api.Prefix + b.putPrefix
	}
	return nil
}

func (b *Bucket) ownPrefix() string { return jsclient.SubjectPrefix + b.name + "." }

// originOf returns the bucket that m mirrors, not yet opened.
func (b *Bucket) originOf(m *jetstream.StreamSource) (_ *Bucket, err error) {
	if b.depth == maxMirrors {
		return nil, fmt.Errorf("more than %d mirrors in a chain", maxMirrors)
	}
	js, cfg := b.js, b.cfg
	cfg.TurnOnAtomicPublish = false
	if m.External != nil && m.External.APIPrefix != "" {
		if js, err = jetstream.NewWithAPIPrefix(b.api.Conn, m.External.APIPrefix); err != nil {
			return nil, err
		}
	}
	origin := bucketOf(js, m.Name, cfg)
	origin.depth, origin.mutators = b.depth+1, b.mutators
	return origin, nil
}

// mirrorKeys returns the prefix of a mirror's keys. The origin may be a mirror too, so its name is the last resort.
func (b *Bucket) mirrorKeys(ctx context.Context, m *jetstream.StreamSource, origin *Bucket) (string, error) {
	if stored := storedSubjects(m); len(stored) > 0 {
		return b.commonPrefix("Mirror", stored)
	}
	switch msg, found, err := b.read(ctx, jsclient.MsgGetRequest{LastFor: jsclient.SubjectPrefix + ">"}); {
	case found:
		return b.commonPrefix("Mirror", []string{msg.Subject})
	case err != nil && !errors.Is(err, nats.ErrPermissionViolation):
		return "", err
	}
	ask, cancel := context.WithTimeout(ctx, jsclient.ResendEvery) // a mirror must open while its origin is away
	defer cancel()
	if err := origin.ready(ask); err == nil || errors.Is(err, kv.ErrUnsupported) {
		return origin.prefix, err
	}
	return origin.ownPrefix(), ctx.Err()
}

// streamKeys returns the key prefix of a stream that is not a mirror.
func (b *Bucket) streamKeys(c *jetstream.StreamConfig) (string, error) {
	all := b.ownPrefix() + ">"
	var stored []string
	if listensTo(c, all) {
		stored = append(stored, all)
	}
	setting := "Subjects"
	for _, s := range c.Sources {
		subjects := storedSubjects(s)
		if name, ok := strings.CutPrefix(s.Name, jsclient.StreamPrefix); ok && len(subjects) == 0 {
			subjects = []string{jsclient.SubjectPrefix + name + ".>"}
		}
		setting, stored = "Sources", append(stored, subjects...)
	}
	if len(stored) == 0 {
		stored = slices.Clone(c.Subjects)
	}
	if t := c.SubjectTransform; t != nil && t.Destination != "" {
		for i, subject := range stored {
			if overlap(cmp.Or(t.Source, ">"), subject) {
				setting, stored[i] = "SubjectTransform", t.Destination
				if _, keys := jsclient.SplitSubject(t.Source); subject == all && keys != "" && keys != ">" { // the other keys stay
					stored = append(stored, all)
				}
			}
		}
	}
	if len(stored) == 0 {
		return b.ownPrefix(), nil
	}
	return b.commonPrefix(setting, stored)
}

// storedSubjects returns the subjects that a mirror or source stores, as far as its settings name them.
func storedSubjects(s *jetstream.StreamSource) (subjects []string) {
	for _, t := range append([]jetstream.SubjectTransformConfig{{Source: s.FilterSubject}}, s.SubjectTransforms...) {
		if t.Destination != "" && t.Destination != t.Source {
			subjects = append(subjects, t.Destination)
		} else if prefix, _ := jsclient.SplitSubject(t.Source); prefix != "" {
			subjects = append(subjects, t.Source)
		}
	}
	return subjects
}

// copiesAllKeys reports whether a mirror copies every key of its origin, whatever subject it stores them under.
func copiesAllKeys(m *jetstream.StreamSource) bool {
	all := func(filter string) bool {
		return filter == "" || strings.HasSuffix(filter, ">") && strings.Count(filter, ".") <= 2 // as in $KV.<bucket>.>
	}
	if len(m.SubjectTransforms) == 0 {
		return all(m.FilterSubject)
	}
	return slices.ContainsFunc(m.SubjectTransforms, func(t jetstream.SubjectTransformConfig) bool { return all(t.Source) })
}

// commonPrefix returns the $KV.<bucket>. that all subjects share. Without one, a reader would miss keys.
func (b *Bucket) commonPrefix(setting string, subjects []string) (string, error) {
	first, _ := jsclient.SplitSubject(subjects[0])
	for _, subject := range subjects {
		if first == "" || !strings.HasPrefix(subject, first) {
			return "", b.unsupported("find keys", setting, fmt.Sprintf("stores the subjects %q, which are not the keys of one bucket", subjects),
				fmt.Sprintf("give stream %s subject transforms whose destinations all begin with %q", b.stream, b.ownPrefix()))
		}
	}
	return first, nil
}

// overlap reports whether some subject matches both a and b.
func overlap(a, b string) bool {
	for a != "" && b != "" {
		var x, y string
		x, a, _ = strings.Cut(a, ".")
		y, b, _ = strings.Cut(b, ".")
		if x == ">" || y == ">" {
			return true
		}
		if x != y && x != "*" && y != "*" {
			return false
		}
	}
	return a == b
}

func listensTo(c *jetstream.StreamConfig, subject string) bool {
	for _, s := range c.Subjects {
		if overlap(s, subject) {
			return true
		}
	}
	return false
}

var wildcardRef = regexp.MustCompile(`\{\{\s*[wW]ildcard\s*\(\s*(\d+)\s*\)\s*\}\}`)

// renamesKeys reports whether t changes more of a subject than the bucket's name.
func renamesKeys(t jetstream.SubjectTransformConfig) bool {
	if t.Destination == "" || t.Destination == t.Source {
		return false
	}
	_, from := jsclient.SplitSubject(t.Source)
	_, to := jsclient.SplitSubject(t.Destination)
	for n := 1; strings.Contains(from, "*"); n++ {
		from = strings.Replace(from, "*", "$"+strconv.Itoa(n), 1)
	}
	return from != wildcardRef.ReplaceAllString(to, "$$$1")
}

// checkKeyStored returns an error if a write could not be read back under its key.
func (b *Bucket) checkKeyStored(c *jetstream.StreamConfig, key string) error {
	switch t := c.SubjectTransform; {
	case c.Mirror != nil:
		if slices.ContainsFunc(c.Mirror.SubjectTransforms, renamesKeys) {
			return b.unsupported("write", "Mirror", "renames the keys of stream "+c.Mirror.Name, "write to the bucket that it mirrors")
		}
	case len(c.Sources) > 0 && !listensTo(c, b.ownPrefix()+key):
		return b.unsupported("write", "Sources", "only copies other streams", "write to a bucket that it copies")
	case t != nil && overlap(cmp.Or(t.Source, ">"), b.ownPrefix()+key) && renamesKeys(*t):
		return b.unsupported("write", "SubjectTransform", fmt.Sprintf("would store key %q under %s", key, t.Destination), "write the key that the transform gives")
	}
	return nil
}
