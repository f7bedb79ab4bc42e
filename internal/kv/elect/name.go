package elect

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/typedfold/fold/internal/sys/backoff"
	"github.com/typedfold/fold/internal/sys/pace"
)

// Kind is a kind of name, such as that of the token "term-10-XQ3ZK7MJ2WPA5RTB6NCD". A name carries its holder's TTL in
// seconds, so that processes with different settings agree on when it has expired.
type Kind struct {
	Prefix string
	MinTTL time.Duration
}

// Tokens are the fencing tokens of terms.
var Tokens = Kind{Prefix: "term", MinTTL: time.Second}

const (
	maxTTL       = 10 * time.Minute
	randomLength = 20
)

// Check returns an error if a name can't carry ttl.
func (k Kind) Check(ttl time.Duration) error {
	if ttl < k.MinTTL || ttl > maxTTL || ttl%time.Second != 0 {
		return fmt.Errorf("the TTL is %v; want whole seconds from %v to %v", ttl, k.MinTTL, maxTTL)
	}
	return nil
}

// New returns a name that was never used before.
func (k Kind) New(ttl time.Duration) string {
	return fmt.Sprintf("%s-%d-%s", k.Prefix, ttl/time.Second, rand.Text()[:randomLength])
}

// TTL returns the TTL in name, or false if New can't have returned name.
func (k Kind) TTL(name string) (time.Duration, bool) {
	rest, isKind := strings.CutPrefix(name, k.Prefix+"-")
	digits, random, _ := strings.Cut(rest, "-")
	seconds, err := strconv.ParseUint(digits, 10, 16)
	ttl := time.Duration(seconds) * time.Second
	isRandom := len(random) == randomLength && strings.Trim(random, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
	return ttl, isKind && err == nil && isRandom && k.Check(ttl) == nil
}

// In reports whether text contains a name that New can have returned.
func (k Kind) In(text string) bool {
	for _, rest := range strings.Split(text, k.Prefix+"-")[1:] {
		end := min(strings.IndexByte(rest, '-')+1+randomLength, len(rest))
		if _, ok := k.TTL(k.Prefix + "-" + rest[:end]); ok {
			return true
		}
	}
	return false
}

// CheckManual returns an error if token is that of a term. Installing it again would let an old leader's writes back in.
func CheckManual(token string) error {
	if _, ok := Tokens.TTL(token); ok {
		return errors.New("it is that of an elected leader, and only Campaign installs those")
	}
	return nil
}

// Sleep waits for about d, and reports whether ctx is still alive.
func Sleep(ctx context.Context, d time.Duration) bool {
	return backoff.Sleep(ctx, pace.Jitter(d)) == nil && ctx.Err() == nil
}
