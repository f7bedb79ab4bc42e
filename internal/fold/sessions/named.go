package sessions

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/typedfold/fold/internal/kv/elect"
	"github.com/typedfold/fold/runtime/kv"
)

const (
	// namedPrefix begins the key of a named election, session.elect.<name>.leader. Earlier releases ignore it, since it has no
	// session's ID. With a prefix of its own, they would take the bucket for another program's.
	namedPrefix = sessionPrefix + "elect."
	maxName     = 255
	// namedLife is how much longer than its TTL the key of a named election is kept.
	namedLife = time.Minute
)

// CheckName returns an error if name can't be that of an election or a lock.
func CheckName(name string) error {
	switch {
	case name == "" || len(name) > maxName:
		return fmt.Errorf("the name has %d bytes; want 1 to %d", len(name), maxName)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("the name must be UTF-8 without control characters")
	}
	return nil
}

// prefixOfName returns a prefix that only the keys of that name have.
func prefixOfName(name string) string {
	prefix := []byte(namedPrefix)
	for _, c := range []byte(name) {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '_', c == '/':
			prefix = append(prefix, c)
		default:
			prefix = fmt.Appendf(prefix, "=%02X", c)
		}
	}
	return string(prefix) + "."
}

// namedElection implements elect.Target with a lease.
type namedElection struct {
	key     string
	ttl     time.Duration
	beats   heartbeats
	checked bool // checkOrigin has succeeded
}

func (e *namedElection) Read(ctx context.Context) (seen elect.Seen, err error) {
	if !e.checked {
		if err := checkOrigin(ctx, e.beats.of, "campaign"); err != nil {
			return seen, err
		}
		e.checked = true
	}
	err = e.beats.do(ctx, func(b kv.Bucket) error {
		lease, err := read(ctx, b, e.key)
		seen = seenIn(lease.Version, string(lease.Value))
		return err
	})
	return seen, err
}

// seenIn returns the state of a lease whose key has this version and value.
func seenIn(version kv.Version, value string) elect.Seen {
	seen := elect.Seen{Fence: version.Seq(), Beat: version.Seq()}
	seen.Token, seen.Resigned = strings.CutSuffix(value, resignation(""))
	return seen
}

func (e *namedElection) Claim(ctx context.Context, token string, after uint64) error {
	if err := e.replace(ctx, after, token); !errors.Is(err, kv.ErrConflict) {
		return err
	}
	return nil
}

func (e *namedElection) Beat(ctx context.Context, token string, resign bool) error {
	value := token
	if resign {
		value = resignation(token)
	}
	err := e.renew(ctx, token, value)
	if errors.Is(err, kv.ErrConflict) || errors.Is(err, kv.ErrBucketNotFound) { // a late heartbeat, a rival, or a deleted bucket
		err = e.renew(ctx, token, value)
	}
	return err
}

// renew writes value, unless another leader has the key.
func (e *namedElection) renew(ctx context.Context, token, value string) error {
	seen, err := e.Read(ctx)
	if err != nil {
		return err
	}
	if !elect.LeaseRenews(token, seen) {
		return elect.ErrReplaced
	}
	return e.replace(ctx, seen.Fence, value)
}

// replace writes value on condition of the key's revision, which is 0 if it is absent.
func (e *namedElection) replace(ctx context.Context, revision uint64, value string) error {
	return e.beats.do(ctx, func(b kv.Bucket) error {
		_, err := b.Update(ctx, e.key, []byte(value), versionAt(revision), e.putOptions(b))
		return err
	})
}

func (e *namedElection) putOptions(b kv.Bucket) (o kv.PutOptions) {
	if _, ok := b.(Bounded); ok {
		o.TTL = e.ttl + namedLife
	}
	return o
}

// versionAt returns the version of a key at a revision, which is 0 if the key is absent.
func versionAt(revision uint64) kv.Version {
	if revision == 0 {
		return kv.Version{}
	}
	return kv.Revision(revision)
}

func (e *namedElection) Retries(err error) bool { return !Permanent(err) }
