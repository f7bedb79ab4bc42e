package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/sys/backoff"
)

const (
	// superviseEvery is how often the embedded server is checked. The time doubles up to maxRestartPause while restarts
	// don't help.
	superviseEvery  = time.Second
	maxRestartPause = 30 * time.Second
	// restartRoom is the free space that makes a restart worthwhile: one block of a stream's files.
	restartRoom = 8 << 20
)

// supervise restarts the server when it stores nothing although the disk has room. After a write error nats-server keeps a
// stream closed to writes until it restarts, and it measures the disk only when it starts.
func (e *embedded) supervise(ctx context.Context) {
	var saved []savedStream
	down := false
	for pause := superviseEvery; ; {
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
		if needed := down || e.stuck(); !needed || !writable(e.options.StoreDir) {
			pause = superviseEvery
			continue
		}
		pause = min(2*pause, maxRestartPause)
		e.log.Warn("nova: disk is writable again; restarting the embedded nats-server to resume writes")
		var err error
		if !down {
			e.serve(nil)
			saved, err = saveStreams(e.srv)
		}
		if err == nil {
			err = e.restart(saved)
			down = err != nil
		}
		if err != nil {
			e.log.Error("nova: restart of the embedded nats-server failed", "err", err, "retry_in", pause)
		}
		if !down {
			saved = nil
			e.serve(e.srv)
		}
	}
}

// stuck reports whether a write has failed, or the server has reached a limit that the disk no longer warrants.
func (e *embedded) stuck() bool {
	if e.writeFailed.Load() || !e.srv.JetStreamEnabled() {
		return true
	}
	info, err := e.srv.Jsz(nil)
	return err == nil && int64(info.Store)+maxPayload > info.Config.MaxStore && storeLimit(e.options.StoreDir) > info.Config.MaxStore+restartRoom
}

// storeLimit returns how many bytes the server may store: what it has, and the free space less a reserve, which keeps
// trimming possible. 0 leaves the choice to the server, whose own limit can be below what it has stored already.
func storeLimit(dir string) int64 {
	disk, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return 0
	}
	limit := int64(disk.AvailBytes - min(disk.AvailBytes/4, 1<<30))
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // skips what it can't read
		if err == nil {
			limit += info.Size()
		}
		return nil
	})
	return limit
}

// writable reports whether restartRoom bytes can be written to dir. Free space alone says nothing of quotas and inodes.
func writable(dir string) bool {
	if disk, err := vfs.Default.GetDiskUsage(dir); err == nil && disk.AvailBytes < restartRoom {
		return false
	}
	file := filepath.Join(dir, "PROBE")
	return errors.Join(os.WriteFile(file, make([]byte, restartRoom), 0o600), os.Remove(file)) == nil
}

// savedStream is a stream that must be there after a restart.
type savedStream struct {
	config   *natsserver.StreamConfig
	snapshot []byte // of a stream in memory
}

func streamsOf(srv *natsserver.Server) (streams []savedStream, err error) {
	info, err := srv.Jsz(&natsserver.JSzOptions{Accounts: true, Streams: true, Config: true})
	if err != nil {
		return nil, err
	}
	for _, account := range info.AccountDetails {
		for _, s := range account.Streams {
			streams = append(streams, savedStream{config: s.Config})
		}
	}
	return streams, nil
}

func saveStreams(srv *natsserver.Server) ([]savedStream, error) {
	streams, err := streamsOf(srv)
	if err != nil {
		return nil, err
	}
	nc, err := nats.Connect("", nats.InProcessServer(srv), nats.Timeout(startTimeout))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	for i, s := range streams {
		if s.config.Storage == natsserver.MemoryStorage {
			if streams[i].snapshot, err = snapshot(nc, s.config.Name); err != nil {
				return nil, fmt.Errorf("snapshot of %s: %w", s.config.Name, err)
			}
		}
	}
	return streams, nil
}

func snapshot(nc *nats.Conn, stream string) (data []byte, err error) {
	chunks, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return nil, err
	}
	request := fmt.Appendf(nil, `{"deliver_subject":%q,"no_consumers":true}`, chunks.Subject)
	reply, err := nc.Request(fmt.Sprintf(natsserver.JSApiStreamSnapshotT, stream), request, startTimeout)
	if err != nil {
		return nil, err
	}
	var answer natsserver.ApiResponse
	if err := errors.Join(json.Unmarshal(reply.Data, &answer), answer.ToError()); err != nil {
		return nil, err
	}
	for {
		m, err := chunks.NextMsg(startTimeout)
		if err == nil && m.Reply != "" {
			err = m.Respond(nil)
		}
		if err != nil {
			return nil, err
		}
		if status := m.Header.Get("Status"); status != "" && status != "204" {
			return nil, fmt.Errorf("status %s %s", status, m.Header.Get("Description"))
		}
		if len(m.Data) == 0 {
			return data, nil
		}
		data = append(data, m.Data...)
	}
}

// restart replaces the server. It fails if a stream is missing afterwards, which clients would take for deleted.
func (e *embedded) restart(saved []savedStream) error {
	e.end()
	if err := e.start(); err != nil {
		return err
	}
	found, err := streamsOf(e.srv)
	if err != nil {
		return err
	}
	for _, s := range saved {
		if s.snapshot != nil {
			if _, err := e.srv.GlobalAccount().RestoreStreamV2(s.config, bytes.NewReader(s.snapshot)); err != nil {
				return fmt.Errorf("restore %s: %w", s.config.Name, err)
			}
		} else if !slices.ContainsFunc(found, func(f savedStream) bool { return f.config.Name == s.config.Name }) {
			return fmt.Errorf("stream %s was not recovered from %s", s.config.Name, e.options.StoreDir)
		}
	}
	return nil
}
