package jslog

import (
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/typedfold/fold/internal/nats/natsperm"
)

// SetupError is a request that NATS refuses until an operator changes a permission or a limit.
type SetupError struct {
	Err    error
	Remedy string
}

// Error includes the remedy, since only the text reaches other nodes and clients.
func (e *SetupError) Error() string { return e.Err.Error() + "; " + e.Remedy }

func (e *SetupError) Unwrap() error { return e.Err }

// Error codes of nats-server.
const (
	codeAccountFull      jetstream.ErrorCode = 10002
	codeNoPeers          jetstream.ErrorCode = 10005
	codeNoLeader         jetstream.ErrorCode = 10008
	codeNotLeader        jetstream.ErrorCode = 10009
	codeNoResources      jetstream.ErrorCode = 10023
	codeMaxConsumers     jetstream.ErrorCode = 10026
	codeMaxStreams       jetstream.ErrorCode = 10027
	codeMemoryFull       jetstream.ErrorCode = 10028
	codeStorageFull      jetstream.ErrorCode = 10047
	codeMaxBytesRequired jetstream.ErrorCode = 10113
	codeOffline          jetstream.ErrorCode = 10118
	codeNoTier           jetstream.ErrorCode = 10120
	codeBatchIncomplete  jetstream.ErrorCode = 10176
	codeOfflineReason    jetstream.ErrorCode = 10194
	codeBatchTooLarge    jetstream.ErrorCode = 10199
	codeBatchesInFlight  jetstream.ErrorCode = 10210
)

func codeOf(err error) jetstream.ErrorCode {
	if refused, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refused.ErrorCode
	}
	return 0
}

// remedyFull must not change, since [IsFull] finds it in the errors of nodes of other releases.
const remedyFull = "trim or remove streams, or give JetStream more storage"

// IsFull reports whether NATS has refused a request for lack of storage. The error may come from another node, which
// sends only its text.
func IsFull(err error) bool { return err != nil && strings.Contains(err.Error(), remedyFull) }

// errServerFull is the meaning of codeNoResources in the reply to a publish. In the reply to a request, that code means
// that a cluster can't place a stream or a consumer.
var errServerFull = errors.New("the storage of the NATS server is full")

func remedyOf(err error) string {
	if errors.Is(err, errServerFull) {
		return remedyFull
	}
	if denied, ok := errors.AsType[*natsperm.Error](err); ok {
		return denied.Hint()
	}
	switch codeOf(err) {
	case codeAccountFull, codeMemoryFull, codeStorageFull:
		return remedyFull
	case codeMaxConsumers:
		return "each open read is a consumer: raise max_consumers of the NATS account, or default_max_consumers of the server"
	case codeMaxStreams:
		return "remove a stream, or raise max_streams of the NATS account"
	case codeMaxBytesRequired:
		return "nova sets no JetStream limit, not even with --max-bytes: turn off max_bytes_required " +
			"for this NATS account, or give nova an account without it"
	case codeNoTier:
		return "choose a number of replicas that the NATS account has limits for"
	case codeBatchTooLarge:
		return fmt.Sprintf("set jetstream.limits.batch.max_msgs of the NATS servers to %d or more", 2*DefaultWindow)
	}
	return ""
}

// translate gives JetStream's errors the names of this package.
func translate(err error) error {
	switch remedy := remedyOf(err); {
	case codeOf(err) == codeAccountFull:
		return &SetupError{Err: fmt.Errorf("the NATS account is full: %w", err), Remedy: remedy}
	case remedy != "":
		return &SetupError{Err: err, Remedy: remedy}
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return fmt.Errorf("%w: %w", ErrNotFound, err)
	case errors.Is(err, jetstream.ErrStreamNameAlreadyInUse):
		return fmt.Errorf("%w: %w", ErrExists, err)
	}
	return err
}

// Temporary reports whether a request failed in a way that an election or a reconnect ends.
func Temporary(err error) bool {
	switch codeOf(err) {
	case codeNoLeader, codeNotLeader, codeOffline, codeBatchIncomplete, codeBatchesInFlight:
		return true
	}
	return errors.Is(err, nats.ErrTimeout) || errors.Is(err, nats.ErrNoResponders) ||
		errors.Is(err, nats.ErrDisconnected) || errors.Is(err, nats.ErrReconnectBufExceeded)
}

// PublishDenied reports whether the server dropped a request for lack of a permission.
func PublishDenied(err error) bool {
	denied, ok := errors.AsType[*natsperm.Error](err)
	return ok && !denied.Subscribe
}
