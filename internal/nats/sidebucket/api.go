package sidebucket

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/sys/backoff"
)

// settleTimeout bounds the wait until the servers of a cluster show a change, and settlePause is the first pause in it.
const settleTimeout, settlePause = 10 * time.Second, 20 * time.Millisecond

func hasCode(err error, code jetstream.ErrorCode) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && api.ErrorCode == code
}

// info returns nil and no error if the stream does not exist.
func (s *Set) info(ctx context.Context, stream string, body any) (*jetstream.StreamInfo, error) {
	var info jetstream.StreamInfo
	switch err := s.api.Request(ctx, "STREAM.INFO."+stream, body, &info); {
	case hasCode(err, jetstream.JSErrCodeStreamNotFound):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("read the settings of stream %s: %w", stream, err)
	}
	return &info, nil
}

// dataInfo returns the data bucket's information, or ErrNoData.
func (s *Set) dataInfo(ctx context.Context) (*jetstream.StreamInfo, error) {
	info, err := s.info(ctx, "KV_"+s.data, nil)
	if info == nil && err == nil {
		return nil, s.noData()
	}
	return info, err
}

// message is a stored message.
type message struct {
	Subject string `json:"subject"`
	Seq     uint64 `json:"seq"`
	Header  []byte `json:"hdrs"`
	Data    []byte `json:"data"`
}

// message returns the zero value if the stream has no such message.
func (s *Set) message(ctx context.Context, stream string, which map[string]any) (message, error) {
	var reply struct{ Message message }
	err := s.api.Request(ctx, "STREAM.MSG.GET."+stream, which, &reply)
	if err != nil && !hasCode(err, jetstream.JSErrCodeMessageNotFound) {
		return message{}, fmt.Errorf("read stream %s: %w", stream, err)
	}
	return reply.Message, nil
}

// The codes with which a server refuses an update while an earlier one is being carried out.
const codeMoving, codeReconfiguring jetstream.ErrorCode = 10124, 10226

// API sends requests to the JetStream API as jsapi.Client does, and tells the code of a refusal.
type API struct {
	Request func(ctx context.Context, subject string, body, out any) error
	HasCode func(error, jetstream.ErrorCode) bool
}

// UpdateStream changes some settings of a stream, by their names in JSON. It sends the others back as they came, to
// preserve those that this client does not know. It waits for an earlier move to end, and for its own.
func (api API) UpdateStream(ctx context.Context, stream string, changes map[string]any) error {
	var info struct {
		Config  map[string]any
		Cluster struct{ Desired any } // since nats-server 2.15, a move shows only here at first
	}
	read := func() error {
		var raw json.RawMessage
		if err := api.Request(ctx, "STREAM.INFO."+stream, nil, &raw); err != nil {
			return err
		}
		info.Config, info.Cluster.Desired = map[string]any{}, nil
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		return d.Decode(&info)
	}
	for tries := 0; ; tries++ {
		if err := read(); err != nil { // each time, so that a retry does not undo another's change
			return err
		}
		maps.Copy(info.Config, changes)
		err := api.Request(ctx, "STREAM.UPDATE."+stream, info.Config, nil)
		if err == nil {
			break
		}
		busy := api.HasCode(err, codeMoving) || api.HasCode(err, codeReconfiguring)
		if !busy || backoff.Sleep(ctx, backoff.Double(settlePause, tries, time.Second)) != nil {
			return err
		}
	}
	_, moves := changes["placement"]
	for tries := 0; moves && (read() != nil || info.Cluster.Desired != nil); tries++ {
		if err := backoff.Sleep(ctx, backoff.Double(settlePause, tries, time.Second)); err != nil {
			return fmt.Errorf("wait for stream %s to move: %w", stream, err)
		}
	}
	return nil
}

// update is UpdateStream with a time limit.
func (s *Set) update(ctx context.Context, stream string, changes map[string]any) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout+jsapi.RequestTimeout)
	defer cancel()
	return API{s.api.Request, hasCode}.UpdateStream(ctx, stream, changes)
}

// await reads a stream's information until done accepts it, for at most the given time. It reports whether done did.
func (s *Set) await(ctx context.Context, stream string, within time.Duration, done func(*jetstream.StreamInfo) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for tries := 0; ; tries++ {
		if info, _ := s.info(ctx, stream, nil); info != nil && done(info) {
			return true
		}
		if backoff.Sleep(ctx, backoff.Double(settlePause, tries, time.Second)) != nil {
			return false
		}
	}
}

// replicated reports whether a stream is on as many servers as it should be, and all of those that are up have its messages.
func replicated(info *jetstream.StreamInfo) bool {
	c := info.Cluster
	if c == nil {
		return true
	}
	for _, r := range c.Replicas {
		if !r.Current && !r.Offline {
			return false
		}
	}
	return c.Leader != "" && len(c.Replicas)+1 == max(info.Config.Replicas, 1)
}

// replicatedBeside is replicated, but does not wait for a server that the data bucket has not heard from lately. A
// cluster takes minutes to mark a server that was killed as offline. data may be nil.
func replicatedBeside(data *jetstream.StreamInfo) func(*jetstream.StreamInfo) bool {
	if data == nil || data.Cluster == nil {
		return replicated
	}
	silent := map[string]bool{}
	for _, r := range data.Cluster.Replicas {
		silent[r.Name] = !r.Current && (r.Active == 0 || r.Active > createWait)
	}
	return func(info *jetstream.StreamInfo) bool {
		if info.Cluster != nil {
			for _, r := range info.Cluster.Replicas {
				r.Offline = r.Offline || silent[r.Name]
			}
		}
		return replicated(info)
	}
}
