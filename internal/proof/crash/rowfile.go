package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/typedfold/fold/runtime/store"
	"github.com/typedfold/fold/runtime/store/pebblestore"
	"github.com/typedfold/fold/runtime/store/storetest"
)

// rowFile damages the row file of a Pebble store on the real disk, where it is mapped, and fills the disk under it. Every read
// must stay right, and the store must build the file again.
type rowFile struct {
	damage
	cache *pebblestore.Memory
}

// The file is built at rowsBuilt, and has the changes up to rowsLast added.
const rowsBuilt, rowsLast = 20, 30

// rowDamages return what is left of a file that held old at an earlier Close.
var rowDamages = map[string]func(r *rand.Rand, old, whole []byte) []byte{
	"cut": func(r *rand.Rand, _, whole []byte) []byte { return whole[:r.IntN(len(whole))] },
	"flip": func(r *rand.Rand, _, whole []byte) []byte {
		for range 1 << r.IntN(8) {
			whole[r.IntN(len(whole))] ^= 1 << r.IntN(8)
		}
		return whole
	},
	"power-cut": func(r *rand.Rand, old, whole []byte) []byte {
		block, odds := 512<<(3*r.IntN(2)), 2+r.IntN(8)
		for at := 0; at < len(whole); at += block {
			lost := whole[at:min(at+block, len(whole))]
			if r.IntN(odds) == 0 {
				clear(lost)
				copy(lost, old[min(at, len(old)):])
			}
		}
		return whole
	},
	"older-copy": func(_ *rand.Rand, old, _ []byte) []byte { return old },
}

func (p *rowFile) run(ctx context.Context) {
	t, cases := newOracle(p.seed, false), 3
	if p.deep {
		cases = 150
	}
	left := newParallel(func(look func()) { look() })
	defer left.wait()
	add := func(what, place string, look func() error) {
		if !p.skips(place) && ctx.Err() == nil {
			left.add(func() { p.tally.clone(p.name+", "+what, within(lookLimit, look), p.replay(place)) })
		}
	}
	for n := range cases {
		for what, harm := range rowDamages {
			for _, open := range []bool{true, false} {
				r := rand.New(rand.NewPCG(p.seed, uint64(n)))
				add(what, placeOf(what, n, open), func() error {
					return p.damaged(ctx, t, open, func(old, whole []byte) []byte { return harm(r, old, whole) })
				})
			}
		}
		add("full disk", placeOf("full", n), func() error { return p.filled(ctx, t, int64(n*150/cases)) })
	}
}

// advance applies the batches up to a revision, checks the rows after each, and settles.
func advance(ctx context.Context, t *oracle, s store.Store, to uint64) error {
	for n := s.Cursor().Revision() + 1; n <= to; n++ {
		b, c := t.batch(n)
		if err := errors.Join(s.Apply(ctx, b, c), t.gets(s)); err != nil {
			return err
		}
	}
	return errors.Join(s.Settle(ctx), t.gets(s))
}

func readRowFile(dir string) (name string, data []byte, err error) {
	names, err := filepath.Glob(filepath.Join(dir, "*.hash"))
	if len(names) != 1 {
		return "", nil, errors.Join(fmt.Errorf("the row files are %q", names), err)
	}
	data, err = os.ReadFile(names[0])
	return names[0], data, err
}

// damaged harms the file while the store is open, or between two runs.
func (p *rowFile) damaged(ctx context.Context, t *oracle, open bool, harm func(old, whole []byte) []byte) (err error) {
	dir, err := os.MkdirTemp("", "fold-crash-")
	if err != nil {
		return err
	}
	var s *pebblestore.Store
	defer func() {
		if s != nil {
			err = errors.Join(err, s.Close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	var name string
	var versions [][]byte
	reopen := func() (err error) {
		s, err = pebblestore.Open(dir, pebblestore.Options{Memory: p.cache, BallastBytes: -1})
		return err
	}
	for _, to := range []uint64{rowsBuilt, rowsLast} {
		if err := reopen(); err != nil {
			return err
		}
		err = advance(ctx, t, s, to)
		if to == rowsBuilt || !open {
			err = errors.Join(err, s.Close())
		}
		file, data, readErr := readRowFile(dir)
		if err := errors.Join(err, readErr); err != nil {
			return err
		}
		name, versions = file, append(versions, data)
	}
	if err = os.WriteFile(name, harm(versions[0], slices.Clone(versions[1])), 0o600); err == nil && !open {
		err = reopen()
	}
	if err != nil {
		return err
	}
	if err := errors.Join(t.gets(s), advance(ctx, t, s, rowsLast+3), s.Settle(ctx)); err != nil {
		return err
	}
	_, _, err = readRowFile(dir)
	return err
}

// filled leaves no room for the row file after so many changes to it, and later makes room again.
func (p *rowFile) filled(ctx context.Context, t *oracle, after int64) error {
	var left atomic.Int64
	left.Store(after)
	d := newPebbleDisk(p.cache)
	s, err := d.open(storeDir, storetest.ModeNone, func(_, path string) error {
		if filepath.Ext(path) == ".hash" && left.Add(-1) < 0 {
			return syscall.ENOSPC
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = errors.Join(advance(ctx, t, s, rowsBuilt), advance(ctx, t, s, rowsLast))
	left.Store(1 << 40)
	err = errors.Join(err, advance(ctx, t, s, rowsLast+3), s.Close())
	if names, _ := d.List(storeDir); !slices.ContainsFunc(names, func(name string) bool { return filepath.Ext(name) == ".hash" }) {
		err = errors.Join(err, errors.New("no row file was built once there was room"))
	}
	return err
}
