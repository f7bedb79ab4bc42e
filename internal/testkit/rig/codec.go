package rig

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/store"
)

const (
	TypeProto = "application/protobuf"
	TypeJSON  = "application/json"
	TypeRaw   = "application/octet-stream"
)

// CodecFold is a fold of one table over a log.
type CodecFold[K runtime.Key, V proto.Message] struct {
	*runtime.Table[K, V]
	Fold *runtime.Fold
	log  runtime.Bucket
	// of judges as the table does.
	of *runtime.Desc[K, V]
}

func StartCodec[K runtime.Key, V proto.Message](t testing.TB, log runtime.Bucket, d *runtime.Desc[K, V], o runtime.Options, opts ...runtime.TableOption) CodecFold[K, V] {
	t.Helper()
	return StartCodecOn(t, log, OpenStore(t, Backends[0], t.TempDir()), d, o, opts...)
}

func StartCodecOn[K runtime.Key, V proto.Message](t testing.TB, log runtime.Bucket, s store.Store, d *runtime.Desc[K, V], o runtime.Options, opts ...runtime.TableOption) CodecFold[K, V] {
	t.Helper()
	o.Logger = Quiet
	b := runtime.NewBuilder(log, s, o)
	table, err := runtime.Register(b, d, opts...)
	if err != nil {
		t.Fatal(err)
	}
	f, err := b.Start(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return CodecFold[K, V]{Table: table, Fold: f, log: log, of: d}
}

func (f CodecFold[K, V]) UpToDate(t testing.TB) {
	t.Helper()
	info, err := f.log.Info(testkit.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Fold.WaitApplied(testkit.Context(t), runtime.Seq(info.Last)); err != nil {
		t.Fatal(err)
	}
}

// Row returns the row's value, or nil.
func (f CodecFold[K, V]) Row(t testing.TB, k K) (v V, ok bool, stale *runtime.Rejection) {
	t.Helper()
	f.UpToDate(t)
	row, ok := Get(t, f.Table, k)
	return row.Value, ok, row.Stale
}

func (f CodecFold[K, V]) Want(t testing.TB, k K, want V) {
	t.Helper()
	if got, ok, stale := f.Row(t, k); !ok || stale != nil || !proto.Equal(got, want) {
		t.Errorf("key %v: %v (%v, stale %v), want %v", k, got, ok, stale, want)
	}
}

// WantCode checks that the key's newest message was rejected with a code.
func (f CodecFold[K, V]) WantCode(t testing.TB, key string, want runtime.RejectCode) *runtime.Rejection {
	t.Helper()
	f.UpToDate(t)
	for _, rej := range Collect(t, f.Rejected(testkit.Context(t))) {
		if rej.Key == key {
			if rej.Code != want {
				t.Errorf("key %s is refused with %v, want %v", key, rej, want)
			}
			return rej
		}
	}
	t.Errorf("key %s is not refused", key)
	return &runtime.Rejection{}
}

// LastOf returns the key's last message.
func LastOf(t testing.TB, log kv.Reader, key string) kv.Entry {
	t.Helper()
	e, err := log.Entry(testkit.Context(t), key)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func WantMessage(t testing.TB, log kv.Reader, key, value, contentType string) {
	t.Helper()
	if e := LastOf(t, log, key); string(e.Value) != value || e.ContentType != contentType {
		t.Errorf("message of %s: %q as %q, want %q as %q", key, e.Value, e.ContentType, value, contentType)
	}
}

func WantRejected(t testing.TB, what string, err error, code runtime.RejectCode) *runtime.Rejection {
	t.Helper()
	var rej *runtime.Rejection
	if !errors.As(err, &rej) || rej.Code != code {
		t.Errorf("%s: %v, want %v", what, err, code)
		return &runtime.Rejection{}
	}
	return rej
}
