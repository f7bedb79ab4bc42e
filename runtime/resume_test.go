package fold_test

import (
	"context"

	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

// resumeFromStart opens its first watch over the whole log, as a resume would, where a re-list would deliver only the
// last message of each key.
type resumeFromStart struct{ *kvtest.Log }

func (r resumeFromStart) Open(ctx context.Context, req kv.OpenRequest) (kv.Watch, error) {
	if !req.After.IsNone() {
		return r.Log.Open(ctx, req)
	}
	info, err := r.Log.Info(ctx)
	if err != nil {
		return nil, err
	}
	return &wholeLog{info: info, updates: r.Log.Retained()}, nil
}

// wholeLog delivers a log's retained messages in one go.
type wholeLog struct {
	info    kv.LogInfo
	updates []kv.Update
	done    bool
}

func (w *wholeLog) Info() kv.LogInfo { return w.info }

func (w *wholeLog) Next(ctx context.Context, into kv.Delivery, _, _ int) (kv.Delivery, error) {
	if w.done {
		<-ctx.Done()
		return into, ctx.Err()
	}
	w.done = true
	into.Updates = append(into.Updates, w.updates...)
	into.Frontier = w.info.Last
	return into, nil
}

func (w *wholeLog) Close(context.Context) error { return nil }
