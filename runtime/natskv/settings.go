package natskv

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// settingsLife is how long writes rely on the stream's settings before they read them again.
const settingsLife = 5 * time.Second

// settings is the cached stream info that writes use.
type settings struct {
	*jetstream.StreamInfo
	read       time.Time
	reconnects uint64 // after a reconnect the server may be another version
}

func (b *Bucket) cacheSettings(info *jetstream.StreamInfo) {
	b.settings.Store(&settings{info, time.Now(), b.api.Reconnects()})
}

// recentSettings returns the settings, or nil if they must be read again.
func (b *Bucket) recentSettings() *settings {
	s := b.settings.Load()
	if (s.Config.Replicas > 1) != b.api.Reach.IsReplicated() { // a later request has seen the replicas change
		return nil
	}
	if time.Since(s.read) < settingsLife && s.reconnects == b.api.Reconnects() {
		return s
	}
	return nil
}

func (b *Bucket) readSettings(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := b.api.StreamInfo(ctx, b.stream)
	for b.readAgain(ctx, err) {
		info, err = b.api.StreamInfo(ctx, b.stream)
	}
	if err != nil {
		return nil, jsclient.AsBucketError(b.name, err)
	}
	b.cacheSettings(info)
	return info, nil
}

// require checks the stream's settings before a write, since a server ignores headers that it does not know. Only
// settings that were just read can refuse the write.
func (b *Bucket) require(ctx context.Context, check func(*jetstream.StreamConfig) error) error {
	if s := b.recentSettings(); s != nil && check(&s.Config) == nil {
		return nil
	}
	info, err := b.readSettings(ctx)
	if err != nil {
		return fmt.Errorf("nothing stored: %w", err)
	}
	return check(&info.Config)
}

// maxContentType leaves room for the other headers in the 64 KiB that JetStream allows.
const maxContentType = 60 << 10

// checkWrite returns an error if the server would not store the write as requested.
func (b *Bucket) checkWrite(ctx context.Context, key string, o kv.PutOptions) error {
	switch limit := b.maxSubject - len(b.putPrefix); {
	case len(key) > limit:
		return &kv.KeyError{Key: key, Detail: fmt.Sprintf("%d bytes; at most %d fit in the server's max_control_line of %d (BucketConfig.MaxControlLine)",
			len(key), limit, b.cfg.MaxControlLine)}
	case len(o.ContentType) > maxContentType || strings.ContainsAny(o.ContentType, "\r\n"):
		return fmt.Errorf("content type of %d bytes: it must be one line of at most %d", len(o.ContentType), maxContentType)
	case o.TTL < 0:
		return &kv.UnsupportedError{Op: "TTL " + o.TTL.String(), Setting: "MessageTTL", Detail: "a TTL must be positive, or 0 for none"}
	case o.TTL == 0 && b.checkKeyStored(&b.settings.Load().Config, key) == nil:
		return nil
	}
	return b.require(ctx, func(c *jetstream.StreamConfig) error {
		if err := b.checkKeyStored(c, key); err != nil || o.TTL == 0 {
			return err
		}
		return b.checkTTL(c, o.TTL)
	})
}

// checkTTL returns an error if the server would ignore, shorten or extend ttl.
func (b *Bucket) checkTTL(c *jetstream.StreamConfig, ttl time.Duration) error {
	op := "TTL " + ttl.String()
	switch {
	case b.cfg.NoTTLs:
		return b.unsupported(op, "NoTTLs", "is stated to have no TTLs", "unset fold.BucketConfig.NoTTLs on every node first")
	case c.Mirror != nil && jsclient.LevelOfVersion(b.api.Conn.ConnectedServerVersion()) >= jsclient.LevelMessageTTL:
		// The origin's settings can't be read, so its server decides.
	case !c.AllowMsgTTL:
		return b.unsupported(op, "MessageTTL", "does not allow per-message TTLs, which need nats-server 2.11",
			"on nats-server 2.11 or later, create the bucket with fold.BucketConfig.MessageTTL, or run "+b.fixCommand("--ttls"))
	case c.MaxAge > 0 && ttl > c.MaxAge:
		return b.unsupported(op, "MaxAge", fmt.Sprintf("removes every value after %v", c.MaxAge),
			fmt.Sprintf("use a TTL of at most %v, or raise the bucket's max age", c.MaxAge))
	case c.MaxMsgsPerSubject != 1 && ttl < markerLife(c)-time.Second: // a TTL is exact to a second anyway
		return b.unsupported(op, "MarkerTTL", fmt.Sprintf("keeps history and markers, so the server would keep the value for %v", markerLife(c)),
			fmt.Sprintf("use a TTL of at least %v, or a bucket with a history of 1", markerLife(c)))
	}
	return nil
}

// ttlSeconds rounds a positive TTL up. The server would round down, and remove the value early.
func ttlSeconds(ttl time.Duration) int64 { return int64((ttl-1)/time.Second) + 1 }

// markerLife returns how long the server keeps an age-out marker. The max age removes markers too.
func markerLife(c *jetstream.StreamConfig) time.Duration {
	if c.MaxAge > 0 {
		return min(c.MaxAge, c.SubjectDeleteMarkerTTL)
	}
	return c.SubjectDeleteMarkerTTL
}

func (b *Bucket) unsupported(op, setting, detail, advice string) error {
	return &kv.UnsupportedError{Op: op, Setting: setting, Detail: fmt.Sprintf("bucket %q %s", b.name, detail), Advice: advice}
}
