package layouts

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/typedfold/fold"
	lbv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1"
	"github.com/typedfold/fold/internal/testkit/foldtest/gen/lb/v1/lbv1fold"
)

// write puts a row with the backend "old", and measures f on it. The row must then have the backend want.
func (r *run) write(want string, f func(w lbv1fold.RouteWriter, host string, rev lbv1fold.RouteRev) error) error {
	db, host := r.edge(), r.name()
	rev, err := db.Tables.Route.Put(r.ctx, route(host, "old"))
	if err != nil {
		return err
	}
	if err := r.measure(edge, func() error { return f(db.Tables.Route.RouteWriter, host, rev) }); err != nil {
		return err
	}
	return serves(r.ctx, db.Tables, host, want)
}

func put(r *run) error {
	return r.write("new", func(w lbv1fold.RouteWriter, host string, _ lbv1fold.RouteRev) error {
		return errOf(w.Put(r.ctx, route(host, "new")))
	})
}

func create(r *run) error {
	db, host := r.edge(), r.name()
	write := func() error { return errOf(db.Tables.Route.Create(r.ctx, route(host, "new"))) }
	if err := r.measure(edge, write); err != nil {
		return err
	}
	return serves(r.ctx, db.Tables, host, "new")
}

func updateRow(r *run) error {
	return r.write("new", func(w lbv1fold.RouteWriter, host string, rev lbv1fold.RouteRev) error {
		return errOf(w.Update(r.ctx, route(host, "new"), rev))
	})
}

// setBackend returns a function for Mutate.
func setBackend(host, backend string) func(*lbv1.Route, bool) (*lbv1.Route, error) {
	return func(*lbv1.Route, bool) (*lbv1.Route, error) { return route(host, backend), nil }
}

func mutate(r *run) error {
	return r.write("new", func(w lbv1fold.RouteWriter, host string, _ lbv1fold.RouteRev) error {
		return errOf(w.Mutate(r.ctx, key(host), setBackend(host, "new")))
	})
}

func deleteRow(r *run) error {
	return r.write("", func(w lbv1fold.RouteWriter, host string, _ lbv1fold.RouteRev) error {
		return w.Delete(r.ctx, key(host))
	})
}

// wantError returns nil if err matches want.
func wantError(err, want error) error {
	if errors.Is(err, want) && !errors.Is(err, fold.ErrOutcomeUnknown) {
		return nil
	}
	return errors.Join(fmt.Errorf("want the error %q", want), err)
}

// conflict measures a Create that has lost its race.
func conflict(r *run) error {
	return r.write("old", func(w lbv1fold.RouteWriter, host string, _ lbv1fold.RouteRev) error {
		return wantError(errOf(w.Create(r.ctx, route(host, "new"))), fold.ErrConflict)
	})
}

var errDeclined = errors.New("the row needs no change")

func declineChange(*lbv1.Route, bool) (*lbv1.Route, error) { return nil, errDeclined }

// decline measures a Mutate that writes nothing.
func decline(r *run) error {
	return r.write("old", func(w lbv1fold.RouteWriter, host string, _ lbv1fold.RouteRev) error {
		return wantError(errOf(w.Mutate(r.ctx, key(host), declineChange)), errDeclined)
	})
}

const contenders = 6

// contend calls f on several nodes at once, and returns how many have won. The others must get a conflict.
func (r *run) contend(f func(db *edgeDB) error) (winners int, err error) {
	var nodes []*edgeDB
	for i := range contenders {
		nodes = append(nodes, node(r, fmt.Sprint("contender ", i), lbv1fold.Edge))
	}
	for _, result := range together(contenders, func(i int) error { return f(nodes[i]) }) {
		if result == nil {
			winners++
		} else {
			err = errors.Join(err, wantError(result, fold.ErrConflict))
		}
	}
	return winners, err
}

// oneWins is contend for a call that only one node can win.
func (r *run) oneWins(verb string, f func(db *edgeDB) error) error {
	winners, err := r.contend(f)
	if err != nil {
		return fmt.Errorf("contending calls of %s: %w", verb, err)
	}
	if winners != 1 {
		return fmt.Errorf("%d contending calls of %s have won, want 1", winners, verb)
	}
	return nil
}

// race has several nodes call each conditional verb on one row. Its cost depends on who wins when.
func race(r *run) error {
	routes, created, updated, deleted := r.edge().Tables.Route, r.name(), r.name(), r.name()
	toUpdate, err := routes.Put(r.ctx, route(updated, "old"))
	if err != nil {
		return err
	}
	toDelete, err := routes.Put(r.ctx, route(deleted, "old"))
	if err != nil {
		return err
	}
	return errors.Join(
		r.oneWins("Create", func(db *edgeDB) error {
			return errOf(db.Tables.Route.Create(r.ctx, route(created, "new")))
		}),
		r.oneWins("Update", func(db *edgeDB) error {
			return errOf(db.Tables.Route.Update(r.ctx, route(updated, "new"), toUpdate))
		}),
		r.oneWins("Delete", func(db *edgeDB) error {
			return db.Tables.Route.Delete(r.ctx, key(deleted), fold.At(toDelete))
		}),
		r.count(r.name()),
		r.takeTurns(r.name()),
	)
}

// repeat has each contender call f several times, and returns how many calls have won. The row then changes again
// while a loser is still finding out why it was refused.
func (r *run) repeat(f func(db *edgeDB) error) (wins int, err error) {
	var won atomic.Int32
	_, err = r.contend(func(db *edgeDB) error {
		for range 4 {
			if err := f(db); err == nil {
				won.Add(1)
			} else if wantError(err, fold.ErrConflict) != nil {
				return err
			}
		}
		return nil
	})
	return int(won.Load()), err
}

// count has each call of Mutate add a letter to a row.
func (r *run) count(host string) error {
	add := func(db *edgeDB) error {
		return errOf(db.Tables.Route.Mutate(r.ctx, key(host), func(row *lbv1.Route, _ bool) (*lbv1.Route, error) {
			return route(host, row.GetBackend()+"x"), nil
		}))
	}
	wins, err := r.repeat(add)
	if err != nil {
		return fmt.Errorf("contending calls of Mutate: %w", err)
	}
	if err := add(r.edge()); err != nil { // after which this node has the row
		return err
	}
	return serves(r.ctx, r.edge().Tables, host, strings.Repeat("x", wins+1))
}

// takeTurns uses a row as a lock, which its holder releases at once.
func (r *run) takeTurns(host string) error {
	wins, err := r.repeat(func(db *edgeDB) error {
		if _, err := db.Tables.Route.Create(r.ctx, route(host, "held")); err != nil {
			return err
		}
		return db.Tables.Route.Delete(r.ctx, key(host))
	})
	if err == nil && wins == 0 {
		err = errors.New("none has won")
	}
	if err != nil {
		return fmt.Errorf("contending calls of Create for a lock: %w", err)
	}
	return nil
}

// batch measures a batch of three rows. Then several nodes delete one of them at its revision, each in a batch.
func batch(r *run) error {
	db, hosts := r.edge(), []string{r.name(), r.name(), r.name()}
	b := db.NewBatch()
	for _, host := range hosts {
		db.Tables.Route.PutIn(b, route(host, "new"))
	}
	if err := r.measure(edge, func() error { return b.Commit(r.ctx) }); err != nil {
		return err
	}
	row, _, err := db.Tables.Route.GetRow(r.ctx, key(hosts[0]))
	if err := errors.Join(err, serves(r.ctx, db.Tables, hosts[2], "new")); err != nil {
		return err
	}
	return r.once("race", func() error {
		return r.oneWins("Commit", func(db *edgeDB) error {
			b := db.NewBatch()
			db.Tables.Route.DeleteIn(b, row.Key, fold.At(row.Rev))
			db.Tables.Route.PutIn(b, route(hosts[1], "moved"))
			return b.Commit(r.ctx)
		})
	})
}

func syncAndGet(r *run) error {
	reader, host := node(r, "reader", lbv1fold.Edge), r.name()
	if !r.cutOff {
		if _, err := r.edge().Tables.Route.Put(r.ctx, route(host, "new")); err != nil {
			return err
		}
	}
	if err := r.measure(edge, func() error { return reader.Sync(r.ctx) }); err != nil {
		return err
	}
	return serves(r.ctx, reader.Tables, host, "new")
}

// largeValue writes a row near the size limit, and has it read in each way while it is the bucket's last message.
func largeValue(r *run) error {
	db := r.member()
	routes, value := db.Tables.Route, strings.Repeat("x", int(r.admin.Conn().MaxPayload())-4096)
	if _, err := routes.Put(r.ctx, route("large", value)); err != nil {
		return err
	}
	for _, read := range []struct {
		name string
		call func() error
	}{
		{"fold wait", func() error { return r.wait("wait", "--bucket", edge) }},
		{"fold get", func() error { return errOf(r.command("get", "Route", "host=large")) }},
		{"a new node", func() error { return serves(r.ctx, r.edge().Tables, "large", value) }},
		{"a restarted node", func() error {
			dir := r.t.TempDir()
			if err := r.start(dir); err != nil {
				return err
			}
			r.measured = nil
			again, err := open(r, r.connect(r.url()), dir, lbv1fold.Edge)
			if err != nil {
				return err
			}
			_, err = again.Tables.Route.Mutate(r.ctx, key("large"), declineChange)
			return errors.Join(wantError(err, errDeclined), again.Close())
		}},
		{"Sync", func() error {
			if r.mirrored {
				return nil
			}
			return db.Sync(r.ctx)
		}},
		{"a conflict", func() error {
			return wantError(errOf(routes.Create(r.ctx, route("large", "web"))), fold.ErrConflict)
		}},
		{"a Mutate that declines", func() error {
			return wantError(errOf(routes.Mutate(r.ctx, key("large"), declineChange)), errDeclined)
		}},
		{"Mutate", func() error { return errOf(routes.Mutate(r.ctx, key("large"), setBackend("large", value))) }},
		{"fold delete", func() error { return errOf(r.command("delete", "Route", "host=large")) }},
	} {
		if err := read.call(); err != nil {
			return fmt.Errorf("%s: %w", read.name, err)
		}
	}
	return nil
}
