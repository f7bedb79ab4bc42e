package setup

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/sidebucket"
)

type config = jetstream.StreamConfig

// Setting is a setting of a data bucket that has a flag.
type Setting struct {
	Flag, Usage string
	// Switch is true if the flag needs no value.
	Switch bool
	// Later is true if only an existing bucket takes it.
	Later bool

	parse func(c *config, text string) error
	// format returns the value as the flag takes it.
	format func(c *config) string
	// field returns the setting's name and value in a stream's JSON.
	field func(c *config) (string, any)
}

// All returns the settings, in the order in which they are changed. A smaller size makes room for more replicas.
func All() []Setting { return slices.Concat(limitSettings(), featureSettings(), serverSettings()) }

func limitSettings() []Setting {
	return []Setting{{
		Flag: "max-bytes", Usage: "`size` limit of the bucket, such as 50MB, or 0 for none",
		parse:  func(c *config, text string) error { return parseSize(&c.MaxBytes, text, math.MaxInt64>>4) },
		format: func(c *config) string { return sizeFlag(c.MaxBytes) },
		field:  func(c *config) (string, any) { return "max_bytes", c.MaxBytes },
	}, {
		Flag: "max-value-size", Usage: "`size` limit of one value with its headers, or 0 for none",
		parse:  func(c *config, text string) error { return parseSize(&c.MaxMsgSize, text, math.MaxInt32) },
		format: func(c *config) string { return sizeFlag(int64(c.MaxMsgSize)) },
		field:  func(c *config) (string, any) { return "max_msg_size", c.MaxMsgSize },
	}, {
		Flag: "discard", Usage: "`policy` of a full bucket: new refuses writes, and old evicts the oldest values",
		parse: func(c *config, text string) error {
			return parseChoice(&c.Discard, text, "new", jetstream.DiscardNew, "old", jetstream.DiscardOld)
		},
		format: func(c *config) string { return strings.ToLower(strings.TrimPrefix(c.Discard.String(), "Discard")) },
		field:  func(c *config) (string, any) { return "discard", c.Discard },
	}, {
		Flag: "max-age", Usage: "`duration` after which each value is evicted, or 0 for never",
		parse:  func(c *config, text string) error { return parseDuration(&c.MaxAge, text) },
		format: func(c *config) string { return c.MaxAge.String() },
		field:  func(c *config) (string, any) { return "max_age", c.MaxAge },
	}, {
		Flag: "history", Usage: "`number` of values kept for each key, from 1 to 64",
		parse: func(c *config, text string) error {
			return parseCount(&c.MaxMsgsPerSubject, text, jetstream.KeyValueMaxHistory)
		},
		format: func(c *config) string { return fmt.Sprint(c.MaxMsgsPerSubject) },
		field:  func(c *config) (string, any) { return "max_msgs_per_subject", c.MaxMsgsPerSubject },
	}, {
		Flag: "max-consumers", Usage: "largest `number` of consumers; each node needs one, and another during an audit",
		Later:  true,
		parse:  func(c *config, text string) error { return parseCount(&c.MaxConsumers, text, math.MaxInt32) },
		format: func(c *config) string { return fmt.Sprint(c.MaxConsumers) },
		field:  func(c *config) (string, any) { return "max_consumers", c.MaxConsumers },
	}}
}

func featureSettings() []Setting {
	return []Setting{{
		Flag: "ttls", Usage: "allow a TTL on each write; this can't be turned off again", Switch: true,
		parse: func(c *config, text string) error {
			return parseChoice(&c.AllowMsgTTL, text, "true", true, "false", false)
		},
		format: func(c *config) string { return fmt.Sprint(c.AllowMsgTTL) },
		field:  func(c *config) (string, any) { return "allow_msg_ttl", c.AllowMsgTTL },
	}, {
		Flag: "marker-ttl", Usage: "leave an expiry marker for this `duration` when a value expires; it implies --ttls",
		parse:  func(c *config, text string) error { return parseDuration(&c.SubjectDeleteMarkerTTL, text) },
		format: func(c *config) string { return c.SubjectDeleteMarkerTTL.String() },
		field:  func(c *config) (string, any) { return "subject_delete_marker_ttl", c.SubjectDeleteMarkerTTL },
	}, {
		Flag: "batches", Usage: "allow atomic batches, which fences and Lead need too", Switch: true,
		parse: func(c *config, text string) error {
			return parseChoice(&c.AllowAtomicPublish, text, "true", true, "false", false)
		},
		format: func(c *config) string { return fmt.Sprint(c.AllowAtomicPublish) },
		field:  func(c *config) (string, any) { return "allow_atomic", c.AllowAtomicPublish },
	}}
}

func serverSettings() []Setting {
	placement := func(c *config) jetstream.Placement { return *cmp.Or(c.Placement, &jetstream.Placement{}) }
	place := func(c *config, cluster string, tags []string) error {
		c.Placement = nil
		if cluster != "" || len(tags) > 0 {
			c.Placement = &jetstream.Placement{Cluster: cluster, Tags: tags}
		}
		return nil
	}
	return []Setting{{
		Flag: "storage", Usage: "`kind` of storage: file or memory",
		parse: func(c *config, text string) error {
			return parseChoice(&c.Storage, text, "file", jetstream.FileStorage, "memory", jetstream.MemoryStorage)
		},
		format: func(c *config) string { return storageName(c.Storage) },
		field:  func(c *config) (string, any) { return "storage", c.Storage },
	}, {
		Flag: "replicas", Usage: "`number` of servers that store the bucket, from 1 to 5",
		parse:  func(c *config, text string) error { return parseCount(&c.Replicas, text, 5) },
		format: func(c *config) string { return fmt.Sprint(c.Replicas) },
		field:  func(c *config) (string, any) { return "num_replicas", c.Replicas },
	}, {
		Flag: "cluster", Usage: "`name` of the cluster that stores it",
		parse:  func(c *config, text string) error { return place(c, text, placement(c).Tags) },
		format: func(c *config) string { return placement(c).Cluster },
		field:  func(c *config) (string, any) { return "placement", c.Placement },
	}, {
		Flag: "tags", Usage: "comma-separated `tags` that its servers must have",
		parse: func(c *config, text string) error {
			return place(c, placement(c).Cluster, strings.Fields(strings.ReplaceAll(text, ",", " ")))
		},
		format: func(c *config) string { return strings.Join(slices.Sorted(slices.Values(placement(c).Tags)), ",") },
		field:  func(c *config) (string, any) { return "placement", c.Placement },
	}}
}

func storageName(t jetstream.StorageType) string { return strings.ToLower(t.String()) }

// flag returns the flag that gives a bucket the value that c has.
func (s Setting) flag(c *config) string {
	switch value := s.format(c); {
	case s.Switch && value == "true":
		return "--" + s.Flag
	case s.Switch || value == "":
		return "--" + s.Flag + "=" + value
	default:
		return "--" + s.Flag + " " + value
	}
}

// Settings are the values of the flags that were given, by the flags' names.
type Settings map[string]string

// Validate returns an error if a value is invalid, or contradicts another.
func (w Settings) Validate() error {
	var c config
	for _, s := range All() {
		if text, given := w[s.Flag]; given {
			if err := s.parse(&c, text); err != nil {
				return fmt.Errorf("--%s %q: %w", s.Flag, text, err)
			}
		}
	}
	if c.SubjectDeleteMarkerTTL > 0 && w["ttls"] == "false" {
		return errors.New("--marker-ttl needs TTLs, which --ttls=false forbids")
	}
	return nil
}

// over returns c with the settings, which must be valid.
func (w Settings) over(c config) *config {
	for _, s := range All() {
		if text, given := w[s.Flag]; given {
			_ = s.parse(&c, text)
		}
	}
	c.AllowMsgTTL = c.AllowMsgTTL || c.SubjectDeleteMarkerTTL > 0 && w["ttls"] != "false"
	return &c
}

// differing returns the settings that have other values in a than in b.
func differing(a, b *config) []Setting {
	return slices.DeleteFunc(All(), func(s Setting) bool { return s.format(a) == s.format(b) })
}

// flags returns the flags for some settings of c.
func flags(settings []Setting, c *config) string {
	var all []string
	for _, s := range settings {
		all = append(all, s.flag(c))
	}
	return strings.Join(all, " ")
}

var sizeText = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?(?:([KMGT])I?)?B?$`)

// parseSize reads a size as the nats command does: MB and MiB are both 1,048,576 bytes. For 0 it stores -1, which is no limit.
func parseSize[T int32 | int64](to *T, text string, most T) error {
	m := sizeText.FindStringSubmatch(strings.ToUpper(text))
	if m == nil {
		return errors.New("want a size such as 512KB, 50MB or 2GB")
	}
	n, _ := strconv.ParseFloat(m[1], 64) // infinite if it is too large
	if m[2] != "" {
		n = math.Ldexp(n, 10*(strings.Index("KMGT", m[2])+1))
	}
	if n > float64(most) || n > 0 && n < 1 {
		return fmt.Errorf("want 1 to %d bytes, or 0", most)
	}
	*to = cmp.Or(T(n), -1)
	return nil
}

// sizeFlag returns the shortest text that parseSize reads as n.
func sizeFlag(n int64) string {
	unit := ""
	for _, next := range []string{"KB", "MB", "GB", "TB"} {
		if n <= 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, next
	}
	return fmt.Sprint(max(n, 0), unit)
}

func parseCount[T int | int64](to *T, text string, most int) error {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > most {
		return fmt.Errorf("want 1 to %d", most)
	}
	*to = T(n)
	return nil
}

func parseDuration(to *time.Duration, text string) (err error) {
	if *to, err = time.ParseDuration(text); err != nil || *to != 0 && *to < time.Second {
		return errors.New("want a duration of at least 1s, such as 90s or 24h, or 0")
	}
	return nil
}

func parseChoice[T any](to *T, text, nameA string, a T, nameB string, b T) error {
	switch text {
	case nameA:
		*to = a
	case nameB:
		*to = b
	default:
		return fmt.Errorf("want %s or %s", nameA, nameB)
	}
	return nil
}

// Features returns the names of the features that have side buckets.
func Features() []string { return featuresOf(sidebucket.Kinds()) }

func featuresOf(kinds []sidebucket.Kind) (names []string) {
	for _, k := range kinds {
		names = append(names, k.Feature())
	}
	return slices.Compact(names)
}

// KindsOf returns the side buckets of some features. The name "none" alone selects none.
func KindsOf(features []string) ([]sidebucket.Kind, error) {
	if slices.Equal(features, []string{"none"}) {
		return nil, nil
	}
	unknown := func(name string) bool { return !slices.Contains(Features(), name) }
	if len(features) == 0 || slices.ContainsFunc(features, unknown) {
		return nil, fmt.Errorf("features %q: want some of %s", strings.Join(features, ","), strings.Join(Features(), ","))
	}
	return slices.DeleteFunc(sidebucket.Kinds(), func(k sidebucket.Kind) bool { return !slices.Contains(features, k.Feature()) }), nil
}

var plainName = regexp.MustCompile(`^[\w-]+$`)

// ValidateName returns an error unless a bucket or a domain can have the name.
func ValidateName(name string) error {
	const longest = 252 // a stream's name has at most 255 bytes
	if len(name) > longest {
		return fmt.Errorf("the name has %d bytes; want at most %d", len(name), longest)
	}
	if !plainName.MatchString(name) {
		return fmt.Errorf("name %q: want 1 to %d characters of A-Z a-z 0-9 _ -", name, longest)
	}
	return nil
}
