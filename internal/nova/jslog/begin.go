package jslog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nova/frame"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// A log has begun once it has its first frame. DenyDelete is then set on its stream as a marker: JetStream never clears it,
// the meta leader decides it, and it is stored on disk even for a memory stream. An empty log with the marker has lost its
// messages.

// Begun reports whether the log has begun. A false result may be stale.
func (l *Log) Begun(ctx context.Context) (bool, error) {
	if l.begun.Load() {
		return true, nil
	}
	now, err := l.config(ctx)
	if err != nil {
		return false, fmt.Errorf("state of %s: %w", l.addr, err)
	}
	if now.DenyDelete {
		l.begun.Store(true)
	}
	return now.DenyDelete, nil
}

// CheckEmptied returns ErrEmptied, with the cause and the remedy, if the log has begun and has no frame. Such a log
// looks the same whether or not it has acknowledged a record or a fence, so only an operator may begin it anew.
func (l *Log) CheckEmptied(ctx context.Context) error {
	if begun, err := l.Begun(ctx); err != nil || !begun {
		return err
	}
	if last, err := l.Last(ctx); err != nil || last.Seq > 0 {
		return err
	}
	config, err := l.config(ctx) // fails if the empty stream is a new one with the same name
	if err != nil {
		return fmt.Errorf("state of %s: %w", l.addr, err)
	}
	cause := "as after a power cut of a server that does not sync each write"
	if config.Storage == jetstream.MemoryStorage {
		cause = "as a memory stream does when all its servers restart"
	}
	return fmt.Errorf("%w, %s; to begin again at record 0, remove the stream and create it again%s",
		ErrEmptied, cause, createFlags(config))
}

// createFlags returns " with " and the flags of nova create that give a stream these settings, or "" if it needs none.
// The nova command copies them into its hint.
func createFlags(config jetstream.StreamConfig) string {
	var flags string
	if config.Replicas > 1 {
		flags += " --replicas=" + strconv.Itoa(config.Replicas)
	}
	if config.Storage == jetstream.MemoryStorage {
		flags += " --memory"
	}
	for _, limit := range []struct{ flag, key string }{
		{"--max-age", metaMaxAge}, {"--max-bytes", metaMaxBytes}, {"--max-records", metaMaxCount},
	} {
		if value := config.Metadata[limit.key]; value != "" {
			flags += " " + limit.flag + "=" + value
		}
	}
	if flags == "" {
		return ""
	}
	return " with" + flags
}

// Begin completes an interrupted creation: it writes the first frame if the log is empty, and sets the marker. Since Begun
// may be stale, it first updates the stream without the marker, which JetStream rejects if the log has begun.
func (l *Log) Begin(ctx context.Context) error {
	config, err := l.config(ctx)
	if err != nil {
		return fmt.Errorf("begin %s: %w", l.addr, err)
	}
	if config.DenyDelete {
		l.begun.Store(true)
		return nil
	}
	if err := l.update(ctx, config); err != nil {
		return fmt.Errorf("begin %s: check that it is new: %w", l.addr, err)
	}
	return l.begin(ctx, config)
}

// begin writes the first frame and sets the marker.
func (l *Log) begin(ctx context.Context, config jetstream.StreamConfig) error {
	if err := l.first(ctx, config); err != nil {
		return err
	}
	config.DenyDelete = true
	if err := l.update(ctx, config); err != nil {
		return fmt.Errorf("begin %s: %w", l.addr, err)
	}
	l.begun.Store(true)
	return nil
}

// update changes the stream's configuration. The cluster's leader handles that, and may apply a creation later than the
// stream's leader has. So "not found" is retried while the stream's leader still has this very stream.
func (l *Log) update(ctx context.Context, config jetstream.StreamConfig) error {
	for began := time.Now(); ; {
		err := l.ask(ctx, "STREAM.UPDATE."+l.name, func(ctx context.Context) error {
			_, err := l.js.UpdateStream(ctx, config)
			return err
		})
		if !errors.Is(err, jetstream.ErrStreamNotFound) || time.Since(began) > createFor || backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return err
		}
		if _, gone := l.config(ctx); gone != nil {
			return err
		}
	}
}

// first writes the first frame. Only a log that never stored a message accepts it.
func (l *Log) first(ctx context.Context, config jetstream.StreamConfig) error {
	m := &nats.Msg{Subject: l.record, Data: frame.Append(nil, &frame.Frame{}), Header: nats.Header{
		hdrStream: {l.name}, hdrLast: {strconv.FormatUint(max(config.FirstSeq, 1)-1, 10)},
	}}
	err := l.retry(ctx, func() error {
		_, refused := l.publish(ctx, m)
		if !errors.Is(refused, ErrRefused) || errors.As(refused, new(*SetupError)) {
			return refused
		}
		if config.Replicas <= 1 {
			return nil // the frame is there already
		}
		// A deposed stream leader also refuses it for an earlier attempt that will never be committed.
		now, err := l.lookUp(ctx, l.name)
		if err == nil && now.CachedInfo().State.LastSeq < max(config.FirstSeq, 1) {
			err = fmt.Errorf("%w: the log is still empty: %w", nats.ErrTimeout, refused)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("first frame of %s: %w", l.addr, err)
	}
	return nil
}
