package migrate

import (
	"context"
	"strings"

	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/runtime/store"
)

// Key is what a start knows of one stored key.
type Key struct {
	// Rejected means that an earlier run has rejected the newest value.
	Rejected bool
	// NeedsHook means that the table has an Apply hook, and that the newest value has never been served.
	NeedsHook bool
	// HasLastGood means that the store has a value which was served. That is the newest one, unless Rejected is true.
	HasLastGood bool
	// DropsRow means that the table serves no last good value.
	DropsRow bool
}

// Verdict is what becomes of a key. All but ServeNewest leave its newest value rejected.
type Verdict uint8

const (
	// ServeNothing is for a key without a last good value.
	ServeNothing Verdict = iota
	// ServeNewest accepts the newest value.
	ServeNewest
	// ServeLastGood serves the last good value.
	ServeLastGood
	// Withhold hides the row. It keeps the last good value, which a later start may be able to use.
	Withhold
)

// Decide returns the verdict on a key, and whether the Apply hook has yet to be asked about its newest value.
//
// newest and lastGood report whether this release accepts those values, apart from its hook. Each is called at most once, and the
// last call is about the value that is served.
func Decide(k Key, newest, lastGood func() bool) (v Verdict, askHook bool) {
	valid := newest()
	switch {
	case valid && !(k.Rejected && k.NeedsHook):
		return ServeNewest, false
	case !k.HasLastGood:
		return ServeNothing, valid
	case !k.DropsRow && lastGood():
		return ServeLastGood, valid
	}
	return Withhold, valid
}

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
