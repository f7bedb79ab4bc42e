package nodes

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
	lookedv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/looked/v1/lookedv1fold"
)

// serviceNamed returns a row that has name in a unique, a repeated and a host index.
func serviceNamed(name string) *lookedv1.Service {
	return &lookedv1.Service{Tenant: "t", Token: []byte(name), Aliases: []string{name}, Hosts: []string{name}}
}

// spoil changes a row in place, until it has the name "bad".
func spoil(s *lookedv1.Service) {
	if s != nil {
		copy(s.Token, "bad")
		s.Aliases[0], s.Hosts[0], s.Id = "bad", "bad", 7
	}
}

func TestAChangedMessageHarmsNoRowAndNoIndex(t *testing.T) {
	desc, key := lookedv1fold.ServiceDesc, lookedv1fold.ServiceKey{Tenant: "t"}
	load := func(_ context.Context, rows lookedv1fold.ServiceRows) error {
		for row := range rows {
			spoil(row.Value)
		}
		return nil
	}
	apply := func(_ context.Context, events []lookedv1fold.ServiceEvent) error {
		for _, e := range events {
			old, _, _ := e.Old()
			spoil(old)
			spoil(e.New)
		}
		return nil
	}
	follow := func(ctx context.Context, c fold.Changes) error { return apply(ctx, fold.Events(c, desc)) }
	derive := func(s *lookedv1.Service) (int, error) { spoil(s); return 0, nil }
	for name, option := range map[string]fold.Option{
		"only readers": nil,
		"Hooks":        fold.Hooks(desc, load, apply),
		"Follow":       fold.Follow(follow, desc),
		"Derive":       fold.Derive(desc, derive).Option(),
	} {
		t.Run(name, func(t *testing.T) {
			p := foldtest.Start(t, lookedv1fold.Test, fold.Resident(desc), option)
			for _, name := range []string{"one", "two"} {
				testkit.Value(p.Tables.Service.Put(t.Context(), serviceNamed(name)))
				wantOnlyService(t, p.DB, name)
			}
			p = p.Restart()
			wantOnlyService(t, p.DB, "two")
			testkit.Must(t, p.Tables.Service.Delete(t.Context(), key))
			wantOnlyService(t, p.DB, "")
		})
	}
}

// wantOnlyService checks that lookups find the row by that name and no other. It spoils each message that it gets.
func wantOnlyService(t *testing.T, db *fold.DB[lookedv1fold.TestTables], want string) {
	t.Helper()
	services := db.Tables.Service
	testkit.Must(t, testkit.Value(db.VerifyIndexes(t.Context())).Err())
	for _, name := range []string{"one", "two", "bad", "one", "two"} {
		row, _, err := services.GetByAlias(t.Context(), name)
		testkit.Must(t, err)
		if name == want && !proto.Equal(row.Value, serviceNamed(want)) {
			t.Errorf("the stored row is %v", row.Value)
		}
		found := map[string]*lookedv1.Service{"GetByAlias": row.Value}
		found["PeekByToken"], _ = services.PeekByToken([]byte(name))
		found["PeekByAlias"], _ = services.PeekByAlias(name)
		found["PeekByHost"], _ = services.PeekByHost(name)
		for lookup, s := range found {
			if (s != nil) != (name == want) {
				t.Errorf("the row has the name %q, and %s(%q) returns %v", want, lookup, name, s)
			}
			spoil(s)
		}
	}
}
