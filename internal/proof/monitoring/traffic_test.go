package monitoring

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/typedfold/fold"
	routesv1 "github.com/typedfold/fold/examples/routes/gen/routes/v1"
	"github.com/typedfold/fold/examples/routes/gen/routes/v1/routesv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

// day is a table and its nodes on a virtual clock.
type day struct {
	t      *testing.T
	shared fold.Option
	nodes  []*fold.DB[routesv1fold.EdgeTables]
	random *rand.Rand
	// scrapes has the newest node's metrics of each minute, if keepsScrapes is set.
	scrapes      []string
	keepsScrapes bool
}

func newDay(t *testing.T, rows int) *day {
	d := &day{t: t, shared: foldtest.Shared(), random: rand.New(rand.NewPCG(1, 2))}
	d.startNode()
	d.put(0, rows, "good")
	return d
}

func (d *day) startNode() {
	d.nodes = append(d.nodes, foldtest.Open(d.t, routesv1fold.Edge, d.shared, fold.Logger(quiet)))
	synctest.Wait()
}

func routeKey(i int) routesv1fold.RouteKey {
	return routesv1fold.RouteKey{Tenant: "acme", Domain: fmt.Sprintf("d%d.example", i)}
}

func (d *day) put(from, to int, origin any) {
	for i := from; i < to; i++ {
		row := &routesv1.Route{Tenant: "acme", Domain: routeKey(i).Domain, Origin: fmt.Sprint(origin)}
		testkit.Value(d.nodes[0].Tables.Route.Put(d.t.Context(), row))
	}
}

func (d *day) remove(from, to int) {
	for i := from; i < to; i++ {
		testkit.Check(d.nodes[0].Tables.Route.Delete(d.t.Context(), routeKey(i)))
	}
}

func (d *day) writeStatus(from, to int) {
	for i := from; i < to; i++ {
		flip := func(r *routesv1.Route, _ bool) (*routesv1.Route, error) {
			r.Healthy = !r.Healthy
			return r, nil
		}
		testkit.Value(d.nodes[0].Tables.Route.Mutate(d.t.Context(), routeKey(i), flip))
	}
}

// problems returns the conditions that hold on a node.
func problems(db *fold.DB[routesv1fold.EdgeTables]) (names []string) {
	synctest.Wait()
	for _, c := range db.Status().Conditions(time.Now()) {
		if len(c.Findings) > 0 {
			names = append(names, c.Name)
		}
	}
	return names
}

// traffic is what happens to a table that begins with some rows. step is called once in each period, with 0 at first.
type traffic struct {
	rows   int
	period time.Duration
	step   func(d *day, i int)
}

// lasting returns traffic in which n rows come in each period, and go after life periods.
func lasting(n int, period time.Duration, life int) traffic {
	return traffic{0, period, func(d *day, i int) {
		d.put(n*i, n*i+n, "new")
		d.remove(max(0, n*(i-life)), max(0, n*(i-life+1)))
	}}
}

func counters(rows int, period time.Duration) traffic {
	return traffic{rows, period, func(d *day, i int) { d.put(0, rows, i) }}
}

var ordinaryTraffic = map[string]traffic{
	"jobs beside rows that stay": {50, 30 * time.Second, func(d *day, i int) {
		for job := 50 + 60*i; job < 110+60*i && i%10 < 2; job++ {
			d.put(job, job+1, "job")
			d.remove(job, job+1)
		}
	}},
	"tokens that last a minute":   lasting(5, 10*time.Second, 6),
	"tokens that last 20 minutes": lasting(10, 30*time.Second, 40),
	"tokens that last an hour":    lasting(10, time.Minute, 60),
	"a sweep every ten minutes":   lasting(100, 10*time.Minute, 6),
	"one row of 150 is replaced every 45 s": {150, 45 * time.Second, func(d *day, i int) {
		d.put(150+i, 151+i, "new")
		d.remove(i, i+1)
	}},
	"counters that are written every minute":       counters(30, time.Minute),
	"counters that are written every five minutes": counters(100, 5*time.Minute),
	"counters that are written at random": {60, 4 * time.Second, func(d *day, i int) {
		row := d.random.IntN(60)
		d.put(row, row+1, i)
	}},
	"a status every five minutes": {100, 5 * time.Minute, func(d *day, _ int) { d.writeStatus(0, 100) }},
	"five rows that keep coming and going": {5, 5 * time.Minute, func(d *day, i int) {
		for range 25 {
			d.remove(0, 5)
			d.put(0, 5, i)
		}
	}},
}

// run plays the traffic from a step on, and fails if a node shows a problem. It returns the next step.
func (d *day) run(c traffic, i int, length time.Duration) int {
	d.t.Helper()
	const tick = time.Second
	for elapsed := tick; elapsed <= length; elapsed += tick {
		time.Sleep(tick)
		if elapsed%c.period == 0 {
			c.step(d, i)
			i++
		}
		if elapsed%time.Minute != 0 {
			continue
		}
		for n, db := range d.nodes {
			if found := problems(db); found != nil {
				d.t.Fatalf("after %v, node %d has the problems %q", elapsed, n, found)
			}
		}
		d.scrape()
	}
	return i
}

func (d *day) scrape() {
	if d.keepsScrapes {
		w := httptest.NewRecorder()
		d.nodes[len(d.nodes)-1].Handler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		d.scrapes = append(d.scrapes, w.Body.String())
	}
}

// playOrdinaryDay has one node see the traffic begin, and another start in the middle of it.
func (d *day) playOrdinaryDay(c traffic) {
	next := d.run(c, 0, 90*time.Minute)
	d.startNode()
	d.run(c, next, 2*time.Hour)
}

func TestOrdinaryTrafficIsNoProblem(t *testing.T) {
	testkit.Long(t)
	for name, c := range ordinaryTraffic {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newDay(t, c.rows).playOrdinaryDay(c) })
		})
	}
}

// accident happens to a table of 400 rows.
type accident struct {
	happen func(d *day)
	want   []string
}

var accidents = map[string]accident{
	"a wipe":        {func(d *day) { d.remove(0, 400) }, []string{"mass_delete", "mass_change"}},
	"a wrong prune": {func(d *day) { d.remove(0, 130) }, []string{"mass_change"}},
	"a bad deploy":  {func(d *day) { d.put(0, 200, "bad") }, []string{"mass_change"}},
	"a bad deploy that replaces the rows with others": {func(d *day) {
		for i := range 300 {
			d.put(400+i, 401+i, "bad")
			d.remove(i, i+1)
		}
	}, []string{"mass_change"}},
}

// busy has a controller write each row's status, and jobs come and go beside the rows.
var busy = traffic{400, 10 * time.Minute, func(d *day, i int) {
	d.writeStatus(0, 400)
	for job := 1000 + 50*i; job < 1050+50*i; job++ {
		d.put(job, job+1, "job")
		d.remove(job, job+1)
	}
}}

// pasts are what the table has been through before an accident.
var pasts = map[string]func(d *day){
	"a quiet day": func(*day) { time.Sleep(24 * time.Hour) },
	"a restart after a day and some jobs": func(d *day) {
		time.Sleep(24 * time.Hour)
		d.run(ordinaryTraffic["jobs beside rows that stay"], 20, time.Hour)
		d.startNode()
	},
	"a controller": func(d *day) {
		time.Sleep(24 * time.Hour)
		d.run(busy, 0, time.Hour)
	},
}

// wantAlert checks that each node shows the problems within a few seconds, and for 15 minutes.
func (d *day) wantAlert(want []string) {
	d.t.Helper()
	for minute := range 20 {
		time.Sleep(15 * time.Second)
		if minute == 10 {
			d.put(399, 400, "an ordinary edit")
		}
		if minute == 15 {
			want = nil
		}
		for n, db := range d.nodes {
			if got := problems(db); !slices.Equal(got, want) {
				d.t.Fatalf("in minute %d, node %d has the problems %q, want %q", minute, n, got, want)
			}
		}
		d.scrape()
		time.Sleep(45 * time.Second)
	}
}

func TestAnAccidentIsAProblemFor15Minutes(t *testing.T) {
	testkit.Long(t)
	for name, c := range accidents {
		for past, before := range pasts {
			t.Run(name+" after "+past, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := newDay(t, 400)
					before(d)
					c.happen(d)
					d.wantAlert(c.want)
				})
			})
		}
	}
}

func TestAWipeOfShortLivedRowsIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 0)
		next := d.run(lasting(20, 20*time.Second, 30), 0, 150*time.Minute)
		d.remove(20*(next-30), 20*next)
		d.wantAlert([]string{"mass_delete"})
	})
}

func TestAWipeInANodesFirstMinuteIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 400)
		d.run(counters(400, time.Second), 0, 5*time.Second)
		d.startNode()
		d.remove(0, 400)
		d.wantAlert([]string{"mass_delete"})
	})
}

func TestCountersThatRestAtNightAreNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 30)
		for range 2 {
			d.run(counters(30, time.Minute), 0, 30*time.Minute)
			time.Sleep(20 * time.Hour)
		}
	})
}

// The node gets only the last of the values that were written while it was down.
func TestCountersAreNoProblemForANodeThatWasDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, c, disk := newDay(t, 50), counters(50, 5*time.Minute), foldtest.Disk()
		next := d.run(c, 0, time.Hour)
		db := foldtest.Open(t, routesv1fold.Edge, d.shared, disk, fold.Logger(quiet))
		next = d.run(c, next, 10*time.Minute)
		testkit.Must(t, db.Close())
		next = d.run(c, next, 3*time.Hour)
		d.nodes = append(d.nodes, foldtest.Open(t, routesv1fold.Edge, d.shared, disk, fold.Logger(quiet)))
		d.run(c, next, 10*time.Minute)
	})
}

func TestALargeSweepInABucketsFirstDayIsNoProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 0)
		limit := func(c *fold.Config) { c.MassDeleteAt = 50 }
		d.nodes = append(d.nodes, foldtest.Open(t, routesv1fold.Edge, d.shared, limit, fold.Logger(quiet)))
		arrivals := lasting(15, 15*time.Minute, 100)
		next := d.run(arrivals, 0, 6*time.Hour)
		d.remove(0, 10)
		next = d.run(arrivals, next, time.Hour)
		d.remove(10, 70)
		d.run(arrivals, next, time.Minute)
	})
}

func TestAPruneOfOldRowsThatCameWithinAnHourIsAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 0)
		d.run(lasting(10, 5*time.Minute, 40), 0, 200*time.Minute)
		time.Sleep(24 * time.Hour)
		d.startNode()
		d.remove(0, 130)
		d.wantAlert([]string{"mass_change"})
	})
}

func TestABadDeployOfRowsThatAreEditedDailyIsAProblem(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		d := newDay(t, 48)
		for hour := range 11 * 24 {
			time.Sleep(time.Hour)
			d.put(hour%24*2, hour%24*2+2, hour)
		}
		d.put(0, 48, "bad")
		d.wantAlert([]string{"mass_change"})
	})
}
