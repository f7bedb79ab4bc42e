package natsstore_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/typedfold/fold/internal/node/natsstore"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/artifact/objects"
)

func TestFormatOfObjects(t *testing.T) {
	ctx := testkit.Context(t)
	js := create(t, natstest.New(t).URL(), "store", 1)
	s, err := natsstore.Open(js, "store", objects.Options{})
	testkit.Must(t, err)
	defer s.Close()

	stored := func(stream, subject string) (data, offset string) {
		t.Helper()
		m, err := testkit.Value(js.Stream(ctx, stream)).GetLastMsgForSubject(ctx, subject)
		if err != nil {
			t.Fatalf("stream %s lacks the released subject %s: %v", stream, subject, err)
		}
		return string(m.Data), m.Header.Get("Fold-Offset")
	}
	const key, subject = "edge.manifest.json", "$KV.store.object.ZWRnZS5tYW5pZmVzdC5qc29u"

	testkit.Must(t, s.Put(ctx, key, strings.NewReader("small")))
	entry, _ := stored("KV_store", subject)
	testkit.Released(t, "a small object's entry", entry, `{"size":5,"data":"c21hbGw="}`)

	testkit.Must(t, s.Put(ctx, key, strings.NewReader(strings.Repeat("x", 256<<10)+"end")))
	entry, _ = stored("KV_store", subject)
	var large struct{ Object struct{ ID string } }
	testkit.Must(t, json.Unmarshal([]byte(entry), &large))
	id := large.Object.ID // random
	const want = `{"size":262147,"object":{"key":"edge.manifest.json","id":%q,"first":"1","chunk":262144}}`
	testkit.Released(t, "a large object's entry", entry, fmt.Sprintf(want, id))

	chunk, offset := stored("OBJ_store", "$O.store.C."+id)
	testkit.Released(t, "a large object's last chunk", offset+" "+chunk, "262144 end")
	stored("OBJ_store", "$O.store.M."+base64.URLEncoding.EncodeToString([]byte(key+"@"+id)))
}
