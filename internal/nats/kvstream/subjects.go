package kvstream

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
)

var wildcardRef = regexp.MustCompile(`\{\{\s*[wW]ildcard\s*\(\s*(\d+)\s*\)\s*\}\}`)

// OwnPrefix returns $KV.<bucket>., which differs from Prefix if the stream has the keys of another bucket.
func (st *Stream) OwnPrefix() string { return jsclient.SubjectPrefix + st.Bucket + "." }

// StreamKeys returns the key prefix of a stream that is not a mirror.
func (st *Stream) StreamKeys(c *jetstream.StreamConfig) (string, error) {
	all := st.OwnPrefix() + ">"
	var stored []string
	if ListensTo(c, all) {
		stored = append(stored, all)
	}
	setting := "Subjects"
	for _, s := range c.Sources {
		subjects := StoredSubjects(s)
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
				if _, keys := jsclient.SplitSubject(t.Source); subject == all && keys != "" && keys != ">" {
					// The other keys stay.
					stored = append(stored, all)
				}
			}
		}
	}
	if len(stored) == 0 {
		return st.OwnPrefix(), nil
	}
	return st.CommonPrefix(setting, stored)
}

// StoredSubjects returns the subjects that a mirror or source stores, as far as its settings name them.
func StoredSubjects(s *jetstream.StreamSource) (subjects []string) {
	for _, t := range append([]jetstream.SubjectTransformConfig{{Source: s.FilterSubject}}, s.SubjectTransforms...) {
		if t.Destination != "" && t.Destination != t.Source {
			subjects = append(subjects, t.Destination)
		} else if prefix, _ := jsclient.SplitSubject(t.Source); prefix != "" {
			subjects = append(subjects, t.Source)
		}
	}
	return subjects
}

// IsFiltered reports whether a stream mirrors only some keys of its origin.
func IsFiltered(c *jetstream.StreamConfig) bool { return c.Mirror != nil && !copiesAllKeys(c.Mirror) }

// copiesAllKeys reports whether a mirror copies every key of its origin, whatever subject it stores them under.
func copiesAllKeys(m *jetstream.StreamSource) bool {
	all := func(filter string) bool {
		isWholeBucket := strings.HasSuffix(filter, ">") && strings.Count(filter, ".") <= 2 // as in $KV.<bucket>.>
		return filter == "" || isWholeBucket
	}
	if len(m.SubjectTransforms) == 0 {
		return all(m.FilterSubject)
	}
	return slices.ContainsFunc(m.SubjectTransforms, func(t jetstream.SubjectTransformConfig) bool {
		return all(t.Source)
	})
}

// CommonPrefix returns the $KV.<bucket>. that all subjects share. Without one, a reader would miss keys.
func (st *Stream) CommonPrefix(setting string, subjects []string) (string, error) {
	first, _ := jsclient.SplitSubject(subjects[0])
	for _, subject := range subjects {
		if first == "" || !strings.HasPrefix(subject, first) {
			return "", st.Unsupported("find keys", setting,
				fmt.Sprintf("stores the subjects %q, which are not the keys of one bucket", subjects),
				fmt.Sprintf("give stream %s subject transforms whose destinations all begin with %q", st.Name,
					st.OwnPrefix()))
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

// ListensTo reports whether a stream receives messages of a subject, which may have wildcards.
func ListensTo(c *jetstream.StreamConfig, subject string) bool {
	for _, s := range c.Subjects {
		if overlap(s, subject) {
			return true
		}
	}
	return false
}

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

// CheckKeyStored returns an error if a write could not be read back under its key.
func (st *Stream) CheckKeyStored(c *jetstream.StreamConfig, key string) error {
	switch t := c.SubjectTransform; {
	case c.Mirror != nil:
		if slices.ContainsFunc(c.Mirror.SubjectTransforms, renamesKeys) {
			return st.Unsupported("write", "Mirror", "renames the keys of stream "+c.Mirror.Name,
				"write to the bucket that it mirrors")
		}
	case len(c.Sources) > 0 && !ListensTo(c, st.OwnPrefix()+key):
		return st.Unsupported("write", "Sources", "only copies other streams", "write to a bucket that it copies")
	case t != nil && overlap(cmp.Or(t.Source, ">"), st.OwnPrefix()+key) && renamesKeys(*t):
		return st.Unsupported("write", "SubjectTransform",
			fmt.Sprintf("would store key %q under %s", key, t.Destination), "write the key that the transform gives")
	}
	return nil
}
