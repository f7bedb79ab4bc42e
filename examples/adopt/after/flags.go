// Package after holds feature flags in a fold.
package after

import (
	"context"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/examples/adopt/gen/flags/v1/flagsv1fold"
)

type DB = fold.DB[flagsv1fold.FlagsTables]

// Follow serves what dir has, and follows the bucket from there until Close.
func Follow(ctx context.Context, nc *nats.Conn, dir string) (*DB, error) {
	return fold.Open(ctx, nc, dir, flagsv1fold.Flags, fold.Resident(flagsv1fold.FlagDesc))
}

func Enabled(db *DB, app, name string) bool {
	flag, _ := db.Tables.Flag.Peek(flagsv1fold.FlagKey{App: app, Name: name})
	return flag.GetEnabled()
}
