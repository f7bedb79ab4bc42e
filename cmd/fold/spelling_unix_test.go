//go:build unix

package main

import (
	"fmt"
	"path/filepath"
	"testing"
)

const siteParts = `part: {name: "host" type: KEY_TYPE_HOST} part: {name: "path" type: KEY_TYPE_PATH}`

func (w *rowWorld) declareSite(parts string) {
	w.file("proto/rows/v1/site.proto", fmt.Sprintf(`syntax = "proto3";
package rows.v1;
import "fold/v1/options.proto";
message Site {
  option (fold.v1.table) = {bucket: "test" key: "site.{host}.{path}" value: CODEC_JSON %s};
  string host = 1; string path = 2; string to = 3;
}`, parts))
}

func TestSpellingInRowVerbs(t *testing.T) {
	w := newRowWorld(t)
	w.declareSite(siteParts)
	w.expect(`put Site {"host": "Shop.", "path": "/api/", "to": "one"}`, 0, "host=shop path=/api created")
	w.expect(`put Site {"host": "shop:80", "path": "/"}`, 1, "not a host pattern")
	for _, fields := range []string{"host=SHOP", "path=//api", "host=SHOP path=/api/"} {
		w.expect("get Site "+fields, 0, "one")
	}
	w.sed("s/shop/SHOP/")
	w.expect("edit Site host=Shop path=/api/", 0, "unchanged")
	w.sed("s/shop/SHOP/;s/one/two/")
	w.expect("edit Site host=Shop path=/api/", 0, "edited")

	w.raw("site.Shop./2Fapi", `{"host":"Shop","path":"/api"}`)
	dump := w.expect("get Site", 0, "KEY_NOT_CANONICAL", "site.Shop./2Fapi")
	w.file("dump.jsonl", dump)
	w.expect("apply --yes -f "+filepath.Join(w.env["FOLD_SCHEMA"], "dump.jsonl"), 0, "2 unchanged")
	w.expect("delete rows.v1.Site --key site.Shop./2Fapi", 0, "deleted")
	w.holds("site.shop./2Fapi", `{"host":"shop","path":"/api","to":"two"}`)
	w.expect("delete Site host=SHOP path=/api/", 0, "host=shop path=/api deleted")
}

// These are the steps in docs/guides/schema-changes.md.
func TestSpellingMigration(t *testing.T) {
	w := newRowWorld(t)
	apply := "apply --yes --prune Site -f " + filepath.Join(w.env["FOLD_SCHEMA"], "sites.yaml")
	undo := filepath.Join(t.TempDir(), "undo.yaml")
	dump := func() {
		w.declareSite("")
		w.file("sites.yaml", w.expect("get Site -o yaml", 0))
		w.declareSite(siteParts)
	}
	w.raw("site.a./2F", `{"host":"a","path":"/"}`)
	w.raw("site.A./2F", `{"host":"A","path":"/"}`)
	w.raw("site.B.-", `{"host":"B","to":"b"}`)
	dump()
	w.expect(apply, 1, "has the same key")

	w.expect("delete Site --key site.A./2F", 0)
	dump()
	w.expect(apply+" --undo "+undo, 0, "1 to add, 0 to change, 1 to delete, 1 unchanged")
	w.holds("site.b./2F", `{"host":"b","path":"/","to":"b"}`)
	w.holds("site.B.-", "")
	w.expect(apply, 0, "2 unchanged")

	w.expect("apply --yes --force -f "+undo, 0)
	w.holds("site.B.-", `{"host":"B","to":"b"}`)
	w.holds("site.b./2F", "")
}
