package projections

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	ledgerv1 "github.com/typedfold/fold/examples/ledger/gen/ledger/v1"
	lf "github.com/typedfold/fold/examples/ledger/gen/ledger/v1/ledgerv1fold"
	"github.com/typedfold/fold/internal/follow/condition"
	"github.com/typedfold/fold/internal/row/rowcodec"
	"github.com/typedfold/fold/runtime"

	foldv1 "github.com/typedfold/fold/gen/go/fold/v1"
	"github.com/typedfold/fold/internal/testkit"
)

// These tests start a new release on the store of an old one. They use the ledger's schema, which has two tables and a oneof.

// ledger is the simulated stream with records of the ledger.
type ledger struct {
	*world
	codec foldv1.Codec
	log   bytes.Buffer
}

func (l *ledger) Codec() (*rowcodec.Stream, error) {
	s, err := rowcodec.CompileStream(new(ledgerv1.Entry).ProtoReflect().Type())
	if err != nil {
		return nil, err
	}
	s.Schema.Codec = l.codec
	return rowcodec.NewStream(s.Schema, s.Message), nil
}

func (l *ledger) deposit(n int) {
	for range n {
		l.land(l.tail(), "", testkit.Value(proto.Marshal(&ledgerv1.Entry{Event: &ledgerv1.Entry_Deposit{Deposit: &ledgerv1.Deposit{Cents: 1}}})))
	}
}

// run runs a release until it has caught up, and returns its number of receipts. Each deposit has one if it has that table.
func (l *ledger) run(dir string, receipts bool, o runtime.ProjectionOptions, then func(*runtime.Projection)) (n uint64) {
	l.log.Reset()
	o.Logger = slog.New(slog.NewTextHandler(&l.log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	b := runtime.NewProjectionBuilder(l, l.open(dir), o)
	runtime.ProjectedTable(b, lf.AccountDesc)
	count := func(context.Context, lf.ReceiptPrefix) (uint64, error) { return 0, nil }
	if receipts {
		count = runtime.ProjectedTable(b, lf.ReceiptDesc).Count
	}
	p := testkit.Value(runtime.Project(l.ctx, b, func(tx *lf.LedgerTx, r lf.LedgerRecord) error {
		if r.Value.GetDeposit() == nil {
			return nil
		}
		if receipts {
			testkit.Check(tx.Receipt.Put(&ledgerv1.Receipt{Id: r.Time.String()}))
		}
		return tx.Account.Put(&ledgerv1.Account{Cents: int64(r.SeqNum)})
	}, func(t *runtime.Tx) *lf.LedgerTx {
		return &lf.LedgerTx{Account: runtime.InTx(t, lf.AccountDesc), Receipt: runtime.InTx(t, lf.ReceiptDesc)}
	}))
	defer func() { testkit.Check(p.Close()) }()
	if then != nil {
		then(p)
	}
	if p.WaitHydrated(l.ctx) != nil {
		return 0
	}
	return testkit.Value(count(l.ctx, lf.ReceiptAll()))
}

func TestTableIsAddedUnderTheSameVersion(t *testing.T) {
	inWorld(t, func(w *world) {
		l, dir, o := &ledger{world: w, codec: foldv1.Codec_CODEC_PROTO}, w.TempDir(), options("1", 0)
		want := func(what string, dir string, receipts uint64, warning string) {
			w.Helper()
			if n := l.run(dir, true, o, nil); n != receipts || !strings.Contains(l.log.String(), warning) || warning == "" && l.log.Len() > 0 {
				w.Errorf("%s: %d receipts, want %d; log: %s", what, n, receipts, &l.log)
			}
		}
		l.deposit(5)
		source := w.source()
		l.run(dir, false, o, func(p *runtime.Projection) {
			testkit.Check(p.WaitHydrated(w.ctx))
			testkit.Value(p.Export(w.ctx, filepath.Join(source.Dir, "old")))
		})
		w.call = func() error { return errFault }
		l.run(dir, true, o, func(p *runtime.Projection) { testkit.Check(p.Close()) }) // it only migrates the store
		w.call = func() error { return nil }
		want("added", dir, 5, "Version")
		want("restarted", dir, 5, "")
		l.deposit(2)
		l.run(dir, false, o, nil)
		want("added again after a rollback", dir, 7, "Version")

		o.Repair.Source, o.Repair.Mode = source, runtime.RepairRestore
		l.run(dir, false, options("0", 0), nil)
		want("with an artifact that lacks it", dir, 7, "")
		w.first = 5
		l.run(w.TempDir(), true, o, l.wantPartialRefused)
		o.Tables = append(o.Tables, runtime.ForTable(lf.ReceiptDesc, runtime.AllowPartialTable()))
		want("with only that artifact", w.TempDir(), 2, "the stream is trimmed")
	})
}

func (l *ledger) wantPartialRefused(p *runtime.Projection) {
	l.Helper()
	err := p.WaitHydrated(l.ctx)
	if !errors.As(err, new(*runtime.RebuildError)) || !strings.Contains(runtime.Hint(err), "fold.AllowPartialTable") {
		l.Errorf("got %v (%s), want a RebuildError that names the option", err, runtime.Hint(err))
	}
	if p.Barred(condition.Ready) == nil {
		l.Errorf("the node is ready without its table's rows")
	}
}

func TestTableIsAddedToATrimmedStream(t *testing.T) {
	inWorld(t, func(w *world) {
		l, dir, o := &ledger{world: w, codec: foldv1.Codec_CODEC_PROTO}, w.TempDir(), options("1", 0)
		hydrates := func(p *runtime.Projection) { testkit.Check(p.WaitHydrated(w.ctx)) }
		l.deposit(5)
		l.run(dir, false, o, hydrates)
		whole, source := w.TempDir(), w.source()
		l.run(whole, true, o, func(p *runtime.Projection) {
			hydrates(p)
			testkit.Value(p.Export(w.ctx, filepath.Join(source.Dir, "whole")))
		})
		w.first = 3
		l.run(dir, true, o, l.wantPartialRefused)
		l.run(dir, true, o, l.wantPartialRefused) // a restart does not forget it
		l.run(dir, false, o, hydrates)            // a rollback

		other := o
		other.Tables = []runtime.TableConfig{runtime.ForTable(lf.AccountDesc, runtime.AllowPartialTable())}
		l.run(dir, true, other, l.wantPartialRefused)

		l.deposit(2)
		allowed := o
		allowed.Tables = []runtime.TableConfig{runtime.ForTable(lf.ReceiptDesc, runtime.AllowPartialTable())}
		for _, o := range []runtime.ProjectionOptions{allowed, o} { // a store needs the option only once
			if n := l.run(dir, true, o, hydrates); n != 2 {
				w.Errorf("a partial table has %d receipts, want 2", n)
			}
		}

		l.deposit(1)
		l.run(dir, false, o, hydrates)
		o.Repair.Source = source
		l.run(dir, true, o, func(p *runtime.Projection) {
			hydrates(p)
			if wrong := p.Status().WrongRows; wrong != "" {
				w.Errorf("after the restore of an artifact: %s", wrong)
			}
		})
		if n := l.run(dir, true, o, hydrates); n != 8 {
			w.Errorf("with an artifact that has the table: %d receipts, want 8", n)
		}
	})
}

func TestUnknownEventIsSetAside(t *testing.T) {
	for codec, c := range map[foldv1.Codec]struct {
		bodies   []string
		warnings []string
	}{
		foldv1.Codec_CODEC_PROTOJSON: {[]string{`{"deposit":{"note":1}}`, `{"paidIn":{}}`, ` {"paidIn":{}}`, `{}`}, []string{"note", "paidIn"}},
		foldv1.Codec_CODEC_PROTO:     {[]string{"\x0a\x00\x48\x01", "\x4a\x00", "\x4a\x00", ""}, []string{"field number 9"}},
	} {
		inWorld(t, func(w *world) {
			l, dir := &ledger{world: w, codec: codec}, w.TempDir()
			for _, body := range c.bodies {
				w.land(w.tail(), "", []byte(body))
			}
			for _, version := range []string{"1", "2"} { // live, and in a rebuild
				l.run(dir, true, options(version, 0), func(p *runtime.Projection) {
					testkit.Check(p.WaitHydrated(w.ctx))
					var aside []uint64
					for rej, err := range p.Rejected(w.ctx) {
						aside = append(aside, testkit.Value(rej, err).Revision-1)
					}
					if len(aside) != 2 || aside[0] != 1 || aside[1] != 2 || p.Status().SetAside != 2 {
						w.Errorf("%v, version %s: set aside %v, and %d in the status", codec, version, aside, p.Status().SetAside)
					}
				})
				for _, name := range c.warnings {
					if len(regexp.MustCompile(" part=.*"+regexp.QuoteMeta(name)).FindAllString(l.log.String(), -1)) != 1 {
						w.Errorf("%v: want one warning of %s in %s", codec, name, &l.log)
					}
				}
			}
		})
	}
}

func TestHintForANewVersionOfATrimmedStream(t *testing.T) {
	inWorld(t, func(w *world) {
		dir := w.TempDir()
		w.fill(1, 20)
		testkit.Check(w.live(dir, options("1", 0)).Close())
		w.first = 10
		p := testkit.Value(w.project(w.open(dir), applyOf("2"), options("2", 0)))
		if err := w.stopped(p); !errors.Is(err, runtime.ErrCursorExpired) || !strings.Contains(runtime.Hint(err), `go back to version "1"`) {
			w.Errorf("%v: %s", err, runtime.Hint(err))
		}
		testkit.Check(p.Close())
		w.live(dir, options("1", 0))
	})
}
