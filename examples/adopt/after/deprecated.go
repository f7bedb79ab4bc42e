package after

import (
	"context"

	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
	runtime "github.com/typedfold/fold/runtime"
)

// Flags is the result of Open.
//
// Deprecated: use DB.
type Flags struct {
	*runtime.Fold
	Rows flagsv1fold.FlagTable
}

// Open serves what the store has, and follows the bucket from there until Close.
//
// Deprecated: use Follow.
func Open(ctx context.Context, bucket runtime.Bucket, store runtime.Store) (*Flags, error) {
	b := runtime.NewBuilder(bucket, store, runtime.Options{KeepRetrying: true})
	rows, err := flagsv1fold.RegisterFlag(b, runtime.Resident())
	if err != nil {
		return nil, err
	}
	f, err := b.Start(ctx)
	return &Flags{f, rows}, err
}

func (f *Flags) Enabled(app, name string) bool {
	flag, _ := f.Rows.Peek(flagsv1fold.FlagKey{App: app, Name: name})
	return flag.GetEnabled()
}
