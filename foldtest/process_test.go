package foldtest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	tunnelsv1 "github.com/typedfold/fold/examples/routes/gen/tunnels/v1"
	"github.com/typedfold/fold/examples/routes/gen/tunnels/v1/tunnelsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/follow/problem"
	"github.com/typedfold/fold/runtime"
	"github.com/typedfold/fold/runtime/natskv"
)

const ttl = 10 * time.Second

func wantPage(t *testing.T, n *fold.Node, path string, texts ...string) {
	t.Helper()
	w := httptest.NewRecorder()
	n.Handler().ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	for _, text := range texts {
		if !strings.Contains(w.Body.String(), text) {
			t.Errorf("%s lacks %q:\n%s", path, text, w.Body)
		}
	}
}

func wantAlert(t *testing.T, n *fold.Node, alert string, want bool) {
	t.Helper()
	s := n.Status()
	if slices.Contains(problem.Names(s.Conditions(time.Now())), alert) != want {
		t.Errorf("problems %v; want %s: %v", problem.Of(s.Conditions(time.Now())), alert, want)
	}
}

func TestSessionsOfAProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fleet := foldtest.Shared()
		a, b := foldtest.Start(t, tunnelsv1fold.Tunnels, fleet), foldtest.Start(t, tunnelsv1fold.Tunnels, fleet)
		mustClaim := func(db *fold.DB[tunnelsv1fold.TunnelsTables], address string) {
			t.Helper()
			if _, err := claim(db, address); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
		}
		want := func(db *fold.DB[tunnelsv1fold.TunnelsTables], owner string, status runtime.SessionStatus) {
			t.Helper()
			row, _, err := db.Tables.Tunnel.Get(t.Context(), tunnelsv1fold.TunnelKey{Service: "web", Node: "primary"})
			got := db.Status().Sessions
			got.Error = ""
			if err != nil || row.GetAddress() != owner || got != status {
				t.Fatalf("owner %q with %+v, want %q with %+v: %v", row.GetAddress(), got, owner, status, err)
			}
		}
		mustClaim(a.DB, "a")
		want(a.DB, "a", runtime.SessionStatus{Held: 1, Rows: 1})

		a.CutOff()
		if _, err := a.Tables.Tunnel.Put(t.Context(), &tunnelsv1.Tunnel{Service: "x", Node: "y"}); !errors.Is(err, natskv.ErrNotConnected) {
			t.Fatalf("a write without the network: %v", err)
		}
		mustClaim(b.DB, "b")
		want(a.DB, "a", runtime.SessionStatus{InDoubt: 1, Rows: 1})
		wantPage(t, a.Node, "/", "0 held, 1 possibly lost")
		wantPage(t, a.Node, "/metrics", `fold_sessions{bucket="tunnels",fold="tunnels",state="in_doubt"} 1`)

		a.Reconnect()
		time.Sleep(time.Minute)
		want(a.DB, "b", runtime.SessionStatus{Held: 1, Losses: 1, Waiting: 1})
		wantPage(t, a.Node, "/", "1 waiting for a name")
		wantPage(t, a.Node, "/metrics", `fold_session_registrations_waiting{bucket="tunnels",fold="tunnels"} 1`)
		wantAlert(t, a.Node, "FoldRegistrationFailing", false)

		if _, err := a.StartSession(ttl, func(context.Context, *fold.Session) error { return errors.New("broken") }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(ttl)
		if s := a.Status().Sessions; s.Failing != 1 || s.Error != "broken" {
			t.Errorf("with a function that fails: %+v", s)
		}
		wantAlert(t, a.Node, "FoldRegistrationFailing", true)

		a = a.Restart()
		b.Crash()
		time.Sleep(ttl / 2)
		want(a.DB, "b", runtime.SessionStatus{})
		time.Sleep(time.Minute)
		want(a.DB, "", runtime.SessionStatus{})

		b.CutOff()
		b = b.Restart()
		mustClaim(b.DB, "again")
		want(b.DB, "b", runtime.SessionStatus{InDoubt: 1})
		b.Reconnect()
		time.Sleep(time.Minute)
		want(b.DB, "again", runtime.SessionStatus{Held: 1, Rows: 1})
		b.CutOff() // a test may end like this
	})
}

type controller = foldtest.Process[tunnelsv1fold.PolicyTables]

// eachElection runs a test with Lead and with Elect. Only the node's end stops a candidate, so one that outlives it fails the test.
func eachElection(t *testing.T, test func(t *testing.T, label string, run func(*controller, func() error))) {
	for _, label := range []string{"(fence)", "dns"} {
		t.Run(label, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, label, func(p *controller, work func() error) {
					if label == "dns" {
						go p.Elect(context.Background(), label, ttl, func(context.Context) error { return work() })
					} else {
						go p.Lead(context.Background(), ttl, func(context.Context, *fold.Term) error { return work() })
					}
					time.Sleep(2 * time.Minute)
				})
			})
		})
	}
}

func succeed() error { return nil }

func wantRole(t *testing.T, p *controller, role string, hasLeader bool) {
	t.Helper()
	all := p.Status().Elections
	if len(all) != 1 || all[0].Role != role || all[0].HasLeader != hasLeader || (all[0].Reason != "") != (role == "unfit") {
		t.Fatalf("elections %+v, want %s with HasLeader %v", all, role, hasLeader)
	}
}

func TestElectionsOfAProcess(t *testing.T) {
	eachElection(t, func(t *testing.T, label string, run func(*controller, func() error)) {
		fleet := foldtest.Shared()
		a, b := foldtest.Start(t, tunnelsv1fold.Policy, fleet), foldtest.Start(t, tunnelsv1fold.Policy, fleet)
		run(a, succeed)
		run(b, succeed)
		for range 60 {
			time.Sleep(time.Second)
			wantRole(t, a, "leader", true)
			wantRole(t, b, "standby", true)
		}
		labels := fmt.Sprintf(`{bucket="policy",election=%q,fold="policy"} `, label)
		wantPage(t, a.Node, "/metrics", "fold_election_leading"+labels+"1", "fold_election_terms_total"+labels+"1")
		wantPage(t, b.Node, "/metrics", "fold_election_leading"+labels+"0", "fold_election_has_leader"+labels+"1")
		wantPage(t, a.Node, "/", label, "this node leads")

		a.CutOff()
		time.Sleep(2 * ttl)
		wantRole(t, a, "unfit", false)
		wantRole(t, b, "leader", true)
		a.Reconnect()
		time.Sleep(time.Minute)
		wantRole(t, a, "standby", true)

		b.Crash()
		time.Sleep(ttl / 2)
		wantRole(t, a, "standby", true)
		time.Sleep(ttl)
		wantRole(t, a, "leader", true)
		if left := b.Status().Elections; len(left) > 0 {
			t.Errorf("a crashed node campaigns: %+v", left)
		}
	})
}

func TestFailingWorkIsAProblem(t *testing.T) {
	eachElection(t, func(t *testing.T, _ string, run func(*controller, func() error)) {
		var mended atomic.Bool
		p := foldtest.Start(t, tunnelsv1fold.Policy)
		run(p, func() error {
			if mended.Load() {
				return nil
			}
			return errors.New("<b>no zone</b>")
		})
		wantAlert(t, p.Node, "FoldNoLeader", true)
		wantPage(t, p.Node, "/", "&lt;b&gt;no zone")
		mended.Store(true)
		time.Sleep(2 * time.Minute)
		wantAlert(t, p.Node, "FoldNoLeader", false)
	})
}

// The leader may be of a release that does not report it.
func TestUnfitNodeSeesTheLeader(t *testing.T) {
	eachElection(t, func(t *testing.T, _ string, run func(*controller, func() error)) {
		fleet := foldtest.Shared()
		failing := fold.Hooks(tunnelsv1fold.RuleDesc, nil, func(context.Context, []tunnelsv1fold.RuleEvent) error { return errors.New("broken") })
		a, b := foldtest.Start(t, tunnelsv1fold.Policy, fleet), foldtest.Start(t, tunnelsv1fold.Policy, fleet, failing)
		if _, err := a.Tables.Rule.Put(t.Context(), &tunnelsv1.Rule{Host: "example.com", Path: "/"}); err != nil {
			t.Fatal(err)
		}
		run(a, succeed)
		run(b, succeed)
		wantRole(t, b, "unfit", true)
		wantAlert(t, b.Node, "FoldNoLeader", false)
		a.Crash()
		time.Sleep(2 * time.Minute)
		wantRole(t, b, "unfit", false)
		wantAlert(t, b.Node, "FoldNoLeader", true)
	})
}

func TestCampaignIsShownUntilItsTermEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := foldtest.Start(t, tunnelsv1fold.Policy)
		term, err := p.Node.Campaign(t.Context(), ttl)
		if err != nil {
			t.Fatal(err)
		}
		wantRole(t, p, "leader", true)
		term.Resign()
		synctest.Wait()
		if left := p.Status().Elections; len(left) > 0 {
			t.Errorf("after the term: %+v", left)
		}
	})
}

func TestALeaderDoesNotWaitForItsOwnLapsedTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttl = 5 * time.Minute
		a := foldtest.Start(t, tunnelsv1fold.Tunnels)
		var terms atomic.Int32
		go a.Elect(t.Context(), "controller", ttl, func(context.Context) error {
			terms.Add(1)
			return nil
		})
		time.Sleep(time.Second)
		a.CutOff()
		time.Sleep(ttl)
		a.Reconnect()
		time.Sleep(ttl / 2)
		if got := terms.Load(); got != 2 {
			t.Errorf("%d terms, want 2", got)
		}
	})
}
