package main

import (
	"encoding/json"
	"net/http"

	"github.com/typedfold/fold"
	flagsv1 "github.com/typedfold/fold/examples/flags/internal/gen/flags/v1"
	"github.com/typedfold/fold/examples/flags/internal/gen/flags/v1/flagsv1fold"
)

type database = fold.DB[flagsv1fold.FlagsTables]

// defaults apply to the flags that have no row. Any other flag without a row is off.
var defaults = map[string]*flagsv1.Flag{
	"checkout": {Enabled: true, Percent: 100},
}

// lookup returns a flag, which the caller must not modify. Peek can't fail, so only a missing row gives the default.
func lookup(db *database, name string) *flagsv1.Flag {
	if flag, ok := db.Tables.Flag.Peek(flagsv1fold.FlagKey{Name: name}); ok {
		return flag
	}
	return defaults[name]
}

// handler answers GET /flags/NAME.
func handler(db *database) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /flags/{name}", func(w http.ResponseWriter, r *http.Request) {
		flag := lookup(db, r.PathValue("name"))
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"enabled": flag.GetEnabled(), "percent": flag.GetPercent()})
	})
	return mux
}
