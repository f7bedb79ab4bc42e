package sidebucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// moveMark is a key in the metadata of the data bucket's stream. It is set before the roster is deleted for a move, and
// removed once the new roster has all entries. Its value is the old roster's creation time.
//
// The mark can't be on the new roster, since a node may create that first.
const moveMark = "fold.roster_move"

func markOf(created time.Time) string { return strconv.FormatInt(created.UnixNano(), 10) }

// CheckComplete returns ErrIncomplete if a move may have left entries out of the roster that was created at a time. The
// time is zero if there is no roster. Read that time before the call, and the entries after it.
func (s *Set) CheckComplete(ctx context.Context, created time.Time) error {
	data, err := s.info(ctx, "KV_"+s.data, nil)
	if data == nil {
		return err
	}
	if mark := data.Config.Metadata[moveMark]; mark == "" || mark == markOf(created) {
		return nil
	}
	return &Error{
		text: fmt.Sprintf("stream %s may lack nodes that are cut off, since its move to other storage has not finished", s.stream(Roster)),
		hint: "if the command that moves the roster has ended, reconnect or stop each node that is cut off from NATS; then, " +
			asOwner + s.command("check", "--fix", "--accept-roster"),
		matches: []error{ErrIncomplete},
	}
}

// AcceptRoster declares that the roster is complete.
func (s *Set) AcceptRoster(ctx context.Context) error { return s.setMark(ctx, "") }

// setMark sets moveMark, or removes it if mark is "". It returns nil once the server shows the change.
func (s *Set) setMark(ctx context.Context, mark string) error {
	shown := func(info *jetstream.StreamInfo) bool { return info.Config.Metadata[moveMark] == mark }
	data, err := s.dataInfo(ctx)
	if err != nil || shown(data) {
		return err
	}
	metadata := map[string]string{}
	maps.Copy(metadata, data.Config.Metadata)
	metadata[moveMark] = mark
	if mark == "" {
		delete(metadata, moveMark)
	}
	stream := data.Config.Name
	err = s.update(ctx, stream, settings{"metadata": metadata})
	if err == nil && !s.await(ctx, stream, settleTimeout, shown) {
		err = errors.New("the server does not show the change")
	}
	if err != nil {
		return fmt.Errorf("record the roster's move in the metadata of stream %s: %w", stream, err)
	}
	return nil
}
