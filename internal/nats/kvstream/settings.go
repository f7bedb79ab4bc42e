package kvstream

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
	"github.com/typedfold/fold/runtime/kv"
)

// SettingsLife is how long writes rely on the stream's settings before they read them again.
const SettingsLife = 5 * time.Second

// Settings is the cached stream info that writes use.
type Settings struct {
	*jetstream.StreamInfo
	readAt     time.Time
	reconnects uint64 // after a reconnect the server may be another version
}

// CacheSettings keeps info as the current settings.
func (st *Stream) CacheSettings(info *jetstream.StreamInfo) {
	st.Settings.Store(&Settings{info, time.Now(), st.API.Reconnects()})
}

// RecentSettings returns the settings, or nil if they must be read again.
func (st *Stream) RecentSettings() *Settings {
	s := st.Settings.Load()
	if (s.Config.Replicas > 1) != st.API.Reach.IsReplicated() { // a later request has seen the replicas change
		return nil
	}
	if time.Since(s.readAt) < SettingsLife && s.reconnects == st.API.Reconnects() {
		return s
	}
	return nil
}

// ReadSettings reads the stream's info from its leader, and caches it.
func (st *Stream) ReadSettings(ctx context.Context) (*jetstream.StreamInfo, error) {
	return st.settingsReads.Do(ctx, st, st.readSettings)
}

func (st *Stream) readSettings(ctx context.Context) (*jetstream.StreamInfo, error) {
	var info *jetstream.StreamInfo
	err := st.ReadThroughRestart(ctx, func(ctx context.Context) (err error) {
		info, err = st.API.StreamInfo(ctx, st.Name)
		return err
	})
	if err != nil {
		return nil, jsclient.AsBucketError(st.Bucket, err)
	}
	st.CacheSettings(info)
	return info, nil
}

// Require checks the stream's settings before a write, since a server ignores headers that it does not know. Only
// settings that were just read can refuse the write.
func (st *Stream) Require(ctx context.Context, check func(*jetstream.StreamConfig) error) error {
	if s := st.RecentSettings(); s != nil && check(&s.Config) == nil {
		return nil
	}
	info, err := st.ReadSettings(ctx)
	if err != nil {
		return fmt.Errorf("nothing stored: %w", err)
	}
	return check(&info.Config)
}

// Unreplicated reports whether recent settings show a single replica.
func (st *Stream) Unreplicated() bool {
	s := st.RecentSettings()
	return s != nil && s.Config.Replicas <= 1
}

// CheckTTL returns an error if the server would ignore, shorten or extend ttl.
func (st *Stream) CheckTTL(c *jetstream.StreamConfig, ttl time.Duration) error {
	op := "TTL " + ttl.String()
	switch {
	case c.Mirror != nil && jsclient.LevelOfVersion(st.API.Conn.ConnectedServerVersion()) >= jsclient.LevelMessageTTL:
		// The origin's settings can't be read, so its server decides.
	case !c.AllowMsgTTL:
		return st.Unsupported(op, "MessageTTL", "does not allow per-message TTLs, which need nats-server 2.11",
			"on nats-server 2.11 or later, create the bucket with fold.BucketConfig.MessageTTL, or run "+
				st.FixCommand("--ttls"))
	case c.MaxAge > 0 && ttl > c.MaxAge:
		return st.Unsupported(op, "MaxAge", fmt.Sprintf("removes every value after %v", c.MaxAge),
			fmt.Sprintf("use a TTL of at most %v, or raise the bucket's max age", c.MaxAge))
	case c.MaxMsgsPerSubject != 1 && ttl < MarkerLife(c)-time.Second: // a TTL is exact to a second anyway
		return st.Unsupported(op, "MarkerTTL",
			fmt.Sprintf("keeps history and expiry markers, so the server would keep the value for %v", MarkerLife(c)),
			fmt.Sprintf("use a TTL of at least %v, or a bucket with a history of 1", MarkerLife(c)))
	}
	return nil
}

// CheckOwnsWrites returns an error if another stream acknowledges writes that this one copies later.
func (st *Stream) CheckOwnsWrites(c *jetstream.StreamConfig) error {
	switch {
	case c.Mirror != nil:
		return st.Unsupported("sync", "Mirror", "lags stream "+c.Mirror.Name+", which acknowledges the writes",
			"follow the bucket that it mirrors, or pass the revision of a write to WaitApplied")
	case len(c.Sources) > 0:
		return st.Unsupported("sync", "Sources",
			"lags its source, stream "+c.Sources[0].Name+", which acknowledges writes",
			"follow the bucket that it sources; for a write to this bucket itself, pass its revision to WaitApplied")
	}
	return nil
}

// MaySkipMessages reports whether the bucket's server may acknowledge a batch of which it has left out a message.
func (st *Stream) MaySkipMessages() bool {
	c := &st.Settings.Load().Config
	// LevelConsumerLimit is the level of 2.15.
	return c.Replicas <= 1 && jsclient.LevelOfVersion(c.Metadata[jsclient.MetaVersion]) < jsclient.LevelConsumerLimit
}

// MarkerLife returns how long the server keeps an age-out marker. The max age removes markers too.
func MarkerLife(c *jetstream.StreamConfig) time.Duration {
	if c.MaxAge > 0 {
		return min(c.MaxAge, c.SubjectDeleteMarkerTTL)
	}
	return c.SubjectDeleteMarkerTTL
}

// Unsupported returns the error for a setting that rules out op. detail follows the name of the bucket.
func (st *Stream) Unsupported(op, setting, detail, advice string) error {
	return &kv.UnsupportedError{
		Op: op, Setting: setting, Detail: fmt.Sprintf("bucket %q %s", st.Bucket, detail),
		Advice: advice,
	}
}

// FixCommand returns the command that gives the bucket a setting, in backquotes.
func (st *Stream) FixCommand(flag string) string {
	return st.API.CheckCommand(st.Name, "--fix", flag) + st.CreateKeyValueWarning()
}

// EditWarning returns a clause for a hint that edits the bucket with another tool, which does not warn as fold does.
func (st *Stream) EditWarning() string {
	if s := st.Settings.Load(); s == nil || !jsapi.EditChangesCreated(s.StreamInfo) {
		return ""
	}
	return "; upgrade the server first, since " + jsapi.EditRisk
}

// CreateKeyValueWarning returns a clause for a hint that changes the bucket's settings. It is empty for a bucket with
// batches, for which CreateKeyValue of nats.go fails already.
func (st *Stream) CreateKeyValueWarning() string {
	if s := st.Settings.Load(); s != nil && s.Config.AllowAtomicPublish {
		return ""
	}
	return " (a service that calls CreateKeyValue with the old settings will then not start, so have it call KeyValue)"
}
