package migrate

import (
	"context"
	"strings"

	"github.com/typedfold/fold/runtime/schema"
	"github.com/typedfold/fold/runtime/store"
)

// Refolds returns the tables of g whose schemas have changed so that they need a refold. It maps each message's full name to
// the stored codec, such as CODEC_PROTO. It returns none if a migration would refuse the store.
func Refolds(ctx context.Context, g store.Getter, tables []Table) (map[string]string, error) {
	plans, conflicts, err := planTables(ctx, g, tables)
	if err != nil || len(conflicts) > 0 {
		return nil, err
	}
	codecs := map[string]string{}
	for _, p := range plans {
		_, rest, stored := strings.Cut(p.stored, "\ncodec: ")
		if stored && p.verdict.Class == schema.Refold && digest(p.stored, p.storedFields) != digest(p.now, p.fields) {
			codec, _, _ := strings.Cut(rest, "\n")
			codecs[p.message()] = "CODEC_" + codec
		}
	}
	return codecs, nil
}
