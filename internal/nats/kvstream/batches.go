package kvstream

import (
	"github.com/typedfold/fold/internal/nats/jsapi"
	"github.com/typedfold/fold/internal/nats/jsclient"
)

// NoBatches returns the error for a bucket without atomic batches. cause is the server's refusal, or nil.
func (st *Stream) NoBatches(op string, cause error) error {
	turnOn := "run " + st.FixCommand("--batches") + ", or open the bucket with fold.BucketConfig.TurnOnAtomicPublish"

	level := 0
	if s := st.Settings.Load(); s != nil {
		level = jsclient.LevelOfVersion(jsapi.LeaderVersion(s.StreamInfo))
	}
	if cause == nil && level < jsclient.LevelAtomicPublish {
		return st.Unsupported(op, "AtomicPublish", "does not allow atomic batches, which need nats-server 2.12",
			"upgrade to nats-server 2.12.1 or later; then "+turnOn)
	}

	detail := "has atomic batches turned off"
	if cause != nil {
		detail += ": " + cause.Error()
	}

	advice := turnOn + "; a tool that updates the bucket, such as CreateOrUpdateKeyValue, turns them off again"
	return batchesOffError{st.Unsupported(op, "AtomicPublish", detail, advice)}
}

// batchesOffError is the *kv.UnsupportedError of a bucket whose server could allow batches.
type batchesOffError struct{ error }

func (e batchesOffError) Unwrap() error { return e.error }

// BatchesOff returns true. It identifies the error to packages that do not import nats.go.
func (batchesOffError) BatchesOff() bool { return true }
