package foldtest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
)

// claim is the code under test. It owns one name for an address, as soon as that name is free.
func claim(db *fold.DB[tunnelsv1fold.TunnelsTables], address string) (*fold.Session, error) {
	return db.StartSession(10*time.Second, func(ctx context.Context, s *fold.Session) error {
		_, err := db.With(s).Tunnel.Create(ctx, &tunnelsv1.Tunnel{Service: "web", Node: "primary", Address: address})
		return err
	})
}

func TestRegistration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := foldtest.Shared()
		router := foldtest.Open(t, tunnelsv1fold.Tunnels, fleet)
		wantOwner := func(address string) {
			t.Helper()
			time.Sleep(time.Minute) // takes no time
			row, _, err := router.Tables.Tunnel.Get(t.Context(), tunnelsv1fold.TunnelKey{Service: "web", Node: "primary"})
			if err != nil || row.GetAddress() != address {
				t.Fatalf("the name belongs to %q, want %q: %v", row.GetAddress(), address, err)
			}
		}

		a := foldtest.Start(t, tunnelsv1fold.Tunnels, fleet)
		session, err := claim(a.DB, "a")
		if err != nil {
			t.Fatal(err)
		}
		wantOwner("a")

		a.CutOff()
		b := foldtest.Start(t, tunnelsv1fold.Tunnels, fleet)
		if _, err := claim(b.DB, "b"); err != nil {
			t.Fatal(err)
		}
		wantOwner("b")
		if session.Context().Err() == nil {
			t.Fatal("a has not noticed the loss of its session")
		}

		a.Reconnect()
		wantOwner("b") // with Put instead of Create, a would take the name back

		b.Crash()
		wantOwner("a")
	})
}
