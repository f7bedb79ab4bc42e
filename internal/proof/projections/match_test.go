package projections

import (
	"log/slog"
	"testing"

	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/internal/testkit"
	pb "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1"
	tf "github.com/typedfold/fold/internal/testkit/foldtest/gen/tally/v1/tallyv1fold"
	"github.com/typedfold/fold/runtime"
)

// claims reads the world's records as Claimed, whose fields have the numbers of a Change's group and name.
type claims struct{ *world }

func (claims) Codec() (*rowcodec.Stream, error) {
	return rowcodec.CompileStream(new(pb.Claimed).ProtoReflect().Type())
}

func TestLongestMatchInAProjection(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(&pb.Change{Group: "wide", Name: "*.com"})
		w.add(&pb.Change{Group: "narrow", Name: "*.example.com"})
		dir := w.TempDir()
		for _, version := range []string{"1", "2"} { // the second is rebuilt
			o := options(version, 0)
			o.Logger, o.Tables = slog.New(slog.DiscardHandler), append(o.Tables, runtime.ForTable(tf.ClaimDesc, runtime.Resident()))
			b := runtime.NewProjectionBuilder(claims{w}, w.open(dir), o)
			table := tf.ClaimTable{Table: runtime.ProjectedTable(b, tf.ClaimDesc)}
			p := testkit.Value(runtime.Project(w.ctx, b, func(tx *tf.ClaimsTx, r tf.ClaimsRecord) error {
				return tx.Claim.Put(&pb.Claim{Domain: r.Value.Domain, Owner: r.Value.Owner + version})
			}, func(t *runtime.Tx) *tf.ClaimsTx { return &tf.ClaimsTx{Claim: runtime.InTx(t, tf.ClaimDesc)} }))
			listed := func() (owners string) {
				for _, claim := range table.PeekAll(tf.ClaimAll()) {
					owners += claim.Owner
				}
				return owners
			}
			listed() // so that the list has to follow the rebuild
			testkit.Check(p.Sync(w.ctx))
			if got, want := listed(), "wide"+version+"narrow"+version; got != want {
				w.Errorf("PeekAll yields %q, want %q", got, want)
			}
			var stored, resident string
			for row, err := range table.MatchByHost(w.ctx, "a.example.com") {
				stored += testkit.Value(row, err).Value.Owner
			}
			for _, claim := range table.PeekAllByHost("a.example.com") {
				resident += claim.Owner
			}
			if want := "narrow" + version + "wide" + version; stored != want || resident != want {
				w.Errorf("%q from the store and %q from memory, want %q", stored, resident, want)
			}
			testkit.Check(p.Close())
		}
	})
}
