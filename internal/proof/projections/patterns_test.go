package projections

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

// appendOwner adds the record's owner to its claim, and copies the result to the claim of last.example.
func appendOwner(tx *tf.ClaimsTx, r tf.ClaimsRecord) error {
	old, _, err := tx.Claim.Get(tf.ClaimKey{Domain: r.Value.Domain})
	owner := old.GetOwner() + r.Value.Owner
	return errors.Join(err, tx.Claim.Put(&pb.Claim{Domain: r.Value.Domain, Owner: owner}), tx.Claim.Put(&pb.Claim{Domain: "last.example", Owner: owner}))
}

func TestAnInvalidPatternRejectsOnlyItsProjectedRow(t *testing.T) {
	inWorld(t, func(w *world) {
		const invalid = "a.*.com"
		dir, want := w.TempDir(), ""
		for _, version := range []string{"1", "1", "2"} { // a new node, a restart, and a rebuild
			w.add(&pb.Change{Group: "x", Name: invalid})
			want += "x"
			o := options(version, 0)
			o.Logger = slog.New(slog.DiscardHandler)
			b := runtime.NewProjectionBuilder(claims{w}, w.open(dir), o)
			table := runtime.ProjectedTable(b, tf.ClaimDesc)
			p := testkit.Value(runtime.Project(w.ctx, b, appendOwner, func(t *runtime.Tx) *tf.ClaimsTx { return &tf.ClaimsTx{Claim: runtime.InTx(t, tf.ClaimDesc)} }))
			testkit.Check(p.Sync(w.ctx))

			if row, _, err := table.Get(w.ctx, tf.ClaimKey{Domain: "last.example"}); row.GetOwner() != want {
				w.Errorf("apply computed %q, %v; want %q", row.GetOwner(), err, want)
			}
			if _, ok, _ := table.Get(w.ctx, tf.ClaimKey{Domain: invalid}); ok {
				w.Error("the invalid row is served")
			}
			fields := ""
			for rej, err := range table.Rejected(w.ctx) {
				fields += testkit.Value(rej, err).Field
			}
			if fields != "domain" {
				w.Errorf("rejected fields: %q", fields)
			}
			if report := testkit.Value(p.Replay(w.ctx)); report.Differences != 0 {
				w.Errorf("a replay differs at %q", report.Keys)
			}

			decide := func(domain string) error {
				_, err := runtime.Decide(w.ctx, p, func(s *runtime.Snapshot) any { return s }, func(any) ([]*pb.Claimed, error) {
					return []*pb.Claimed{{Domain: domain}}, nil
				})
				return err
			}
			tail := w.tail()
			if err := decide("b.com:80"); !errors.As(err, new(*runtime.Rejection)) || w.tail() != tail {
				w.Errorf("a decision with an invalid pattern appended %d records: %v", w.tail()-tail, err)
			}
			testkit.Check(decide("b.com"))
			testkit.Check(p.Close())
		}
	})
}
