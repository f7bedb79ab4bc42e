package runtime_test

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
	casedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/cased/v1"
	cased "github.com/typedfold/fold/internal/testkit/foldtest/gen/cased/v1/casedv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/kv/kvtest"
)

func wantUsers(t *testing.T, what string, rows iter.Seq2[cased.UserRow, error], want ...string) {
	t.Helper()
	var got []string
	for _, row := range rig.Collect(t, rows) {
		got = append(got, row.Key.Name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestLookupsIgnoreCase(t *testing.T) {
	ctx := testkit.Context(t)
	users := foldtest.Open(t, cased.Cased, fold.Resident(cased.UserDesc)).Tables.User
	long := strings.Repeat("Éa", 2000) // its token is hashed
	for _, u := range []*casedv1.User{
		{Name: "Ann", Email: "Ann@Straße.de", Team: "Ops", Badge: []byte("A"), Title: "a", Host: new("*.example.com")},
		{Name: "Bob", Email: "Bob@example.com", Team: "OPS", Badge: []byte("A"), Title: "B"},
		{Name: "Cy", Email: long, Team: "ops", Badge: []byte("a"), Labels: map[string]string{"Env": "A", "ENV": "a"}},
		{Name: "Di"},
		{Name: "Ed"},
	} {
		testkit.Value(users.Put(ctx, u))
	}

	for email, want := range map[string]string{
		"ANN@STRASSE.DE": "Ann@Straße.de", "bob@EXAMPLE.com": "Bob@example.com", strings.ToUpper(long): long,
		"ann@strase.de": "", "ANN@STRA\xc3": "", "": "",
	} {
		row, _, err := users.GetByEmail(ctx, email)
		peeked, _ := users.PeekByEmail(email)
		if got := row.Value.GetEmail(); err != nil || got != want || peeked.GetEmail() != want {
			t.Errorf("%.20q: got %.20q, %v, and %.20q from memory; want %.20q",
				email, got, err, peeked.GetEmail(), want)
		}
	}
	if row, _, err := users.GetByName(ctx, "aNN"); err != nil || row.Key.Name != "Ann" {
		t.Errorf("by a key field: got %q, %v; want Ann", row.Key.Name, err)
	}
	wantUsers(t, "bytes and the order keep their case", users.ListByTeam(ctx, "oPs", []byte("A")), "Bob", "Ann")
	wantUsers(t, "two entries of a map", users.ListByLabel(ctx, "env", "A"), "Cy")
	wantUsers(t, "beside a host", users.MatchByHost(ctx, "OPS", "a.example.com"), "Ann")

	var next string
	wantUsers(t, "page 1", users.ListByTeam(ctx, "ops", []byte("A"), fold.Limit(1), fold.Page("", &next)), "Bob")
	wantUsers(t, "page 2 in another spelling", users.ListByTeam(ctx, "OPS", []byte("A"), fold.Page(next, nil)), "Ann")

	email, badge, found := []byte("BOB@example.com"), []byte("A"), 0
	peek := func() {
		found = 0
		if _, ok := users.PeekByEmail(string(email)); ok {
			found++
		}
		for range users.PeekAllByTeam("OPS", badge) {
			found++
		}
	}
	if allocs := testing.AllocsPerRun(100, peek); allocs != 0 || found != 3 {
		t.Errorf("from memory: got %d rows with %v allocations, want 3 with none", found, allocs)
	}

	for _, u := range []*casedv1.User{{Name: "Flo", Email: "ann@strasse.DE"}, {Name: "ANN"}} {
		if _, err := users.Put(ctx, u); !errors.Is(err, fold.ErrDuplicate) {
			t.Errorf("put %v: got %v, want ErrDuplicate", u, err)
		}
	}
	if _, err := users.Put(ctx, &casedv1.User{Name: "Bob", Email: "BOB@example.com"}); err != nil {
		t.Errorf("a row changes its own spelling: got %v, want no error", err)
	}
}

// caseSensitiveUsers describes the table of users as it was before its indexes got ignore_case.
func caseSensitiveUsers() *runtime.Desc[cased.UserKey, proto.Message] {
	file := protodesc.ToFileDescriptorProto(casedv1.File_cased_v1_cased_proto)
	table := proto.GetExtension(file.MessageType[0].Options, foldv1.E_Table).(*foldv1.Table)
	table.Index = table.Index[1:] // an exact index on the key is refused
	for _, ix := range table.Index {
		ix.IgnoreCase = false
	}
	md := testkit.Value(protodesc.NewFile(file, protoregistry.GlobalFiles)).Messages().Get(0)
	name := md.Fields().ByName("name")

	return runtime.NewDesc(runtime.DescConfig[cased.UserKey, proto.Message]{
		ParseKey: cased.ParseUserKey,
		KeyOf: func(m proto.Message) (cased.UserKey, error) {
			return cased.UserKey{Name: m.ProtoReflect().Get(name).String()}, nil
		},
		Fill: func(m proto.Message, k cased.UserKey) error {
			m.ProtoReflect().Set(name, protoreflect.ValueOfString(k.Name))
			return nil
		},
		Zero: dynamicpb.NewMessageType(md).Zero().Interface(),
	})
}

func TestAddingIgnoreCaseRebuildsAndReportsDuplicates(t *testing.T) {
	ctx, log, dir := testkit.Context(t), kvtest.NewLog(kvtest.Options{Bucket: "cased"}), t.TempDir()
	rig.Set(t, log, "user.a", &casedv1.User{Email: "Hush@example.com"})
	rig.Set(t, log, "user.b", &casedv1.User{Email: "hush@example.com"})
	rig.Set(t, log, "user.HUSH=40example/2Ecom", &casedv1.User{Email: "HUSH@example.com"})
	rig.Set(t, log, "user.c", &casedv1.User{Email: "Cy@example.com"})
	withoutTheOption := func() {
		f := rig.StartCodecOn(t, log, rig.OpenStore(t, rig.Backends[0], dir), caseSensitiveUsers(), runtime.Options{})
		f.UpToDate(t)
		key := runtime.NewIndexKey(runtime.AppendESC(nil, "Hush@example.com"), nil)
		row, _, err := runtime.GetIndex[cased.UserKey, proto.Message](ctx, f.Table, "by_email", key)
		if err != nil || row.Key.Name != "a" {
			t.Errorf("without the option: got %q, %v; want a", row.Key.Name, err)
		}
		testkit.Must(t, f.Fold.Close())
	}
	withoutTheOption()

	f := rig.StartCodecOn(t, log, rig.OpenStore(t, rig.Backends[0], dir), cased.UserDesc, runtime.Options{})
	users := cased.UserTable{Table: f.Table}
	testkit.Must(t, testkit.Value(f.Fold.VerifyIndexes(ctx)).Err())
	if row, _, err := users.GetByEmail(ctx, "CY@example.com"); err != nil || row.Key.Name != "c" {
		t.Errorf("after the rebuild: got %q, %v; want c", row.Key.Name, err)
	}
	_, _, err := users.GetByEmail(ctx, "Hush@example.com")
	if several, ok := errors.AsType[*runtime.NotUniqueError](err); !ok || len(several.Keys) != 3 {
		t.Errorf("a duplicate: got %v, want a NotUniqueError with three keys", err)
	}
	testkit.Retry(t, func() error {
		const want = "[{User by_email 1 [user.* user.a user.b]}]" // the first key would show the value
		if got := fmt.Sprint(f.Fold.Status().Duplicates); got != want {
			return fmt.Errorf("got the duplicates %s, want %s", got, want)
		}
		return nil
	})
	testkit.Must(t, f.Fold.Close())

	withoutTheOption()
}
