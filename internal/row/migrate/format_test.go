package migrate

import (
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	matchedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/matched/v1"
	"github.com/typedfold/fold/runtime/store"
)

func TestFormatOfMetaRecords(t *testing.T) {
	p := tablePlan{
		table:  Table{Codec: testkit.Value(rowcodec.Compile(new(matchedv1.Site).ProtoReflect().Type()))},
		stored: "old schema\n", storedFields: "old fields\n",
		now: "schema\n", fields: "fields\n",
		earlier: []string{"00ff"},
		rules:   []byte("digest"), lenient: true,

		refoldOnRollback: true,
	}

	var got []string
	for _, op := range append(p.records(), p.rulesRecord()) {
		got = append(got, string(op.Key)+"="+string(op.Value))
	}
	testkit.Released(t, "a table's meta records", strings.Join(got, ";"), ""+
		"M.index.matched.v1.Site.0000000000000000=patterns checked;"+
		"M.schema.matched.v1.Site=schema\njudge again: refold under way\n;"+
		"M.fields.matched.v1.Site=fields\n;"+
		"M.earlier.matched.v1.Site=00ff 27599e3b0447a66901f9839b;"+ // 12 bytes of the old records' SHA-256
		"M.index.(rules)matched.v1.Site.0000000000000000=digest lenient")
	testkit.Released(t, "the key of a table's owner field", store.MetaKey(MetaOwned+"t.Row"), "M.owned.t.Row")

	aside := asideName(metaRecord{"t.Row", "old schema\njudge again: folded without the table\n"})
	testkit.Released(t, "the records of a table that has lost its name", strings.Join(recordNames(aside), ";"), ""+
		"index.(rules)t.Row@47f6b931.0000000000000000;schema.t.Row@47f6b931;fields.t.Row@47f6b931;"+
		"earlier.t.Row@47f6b931;owned.t.Row@47f6b931;secret.t.Row@47f6b931") // 4 bytes of the schema record's SHA-256
}
