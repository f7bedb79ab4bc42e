package foldhttp

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/typedfold/fold/internal/fold/sessions"
	"github.com/typedfold/fold/internal/sys/human"
	ui "github.com/typedfold/fold/internal/sys/statuspage"
	"github.com/typedfold/fold/runtime"
)

func (d pageData) html() g.Node {
	routes := []string{"statusz", "readyz", "rejected", "metrics"}
	return g.Group{
		h.Header(
			h.H1(g.Text("Folds on "+d.Host)),
			ui.Muted(g.Textf("pid %d · %s", d.PID, clock(d.Time))),
			h.Nav(g.Map(routes, func(route string) g.Node { return ui.Link(route, route) }))),
		g.If(len(d.Cards) == 0, h.Section(h.Class("card"), g.Text("No fold has been added."))),
		g.If(len(d.Cards) > 1, h.Section(h.Class("card scroll"), ui.Table(d.Cards, card.overview, ui.Th("Fold"),
			ui.Th("State"), ui.Th("Problems"), ui.Th("Behind", ui.WideNum), ui.Th("Revision", ui.WideNum)))),
		g.Map(d.Cards, func(c card) g.Node { return c.html(d.Time) }),
	}
}

func (c card) overview() g.Group {
	var alerts []string
	for _, p := range c.Problems {
		alerts = append(alerts, p.Alert)
	}
	return g.Group{
		h.Td(ui.Link(fmt.Sprint("#fold-", c.ID), c.Name)),
		h.Td(ui.Badge(c.Tone, c.state())),
		h.Td(g.Text(strings.Join(alerts, ", ")), g.If(len(alerts) == 0, ui.Muted(g.Text("none")))),
		ui.Td(c.behind(), ui.WideNum),
		ui.Td(c.Applied, ui.WideNum),
	}
}

func (c card) html(now time.Time) g.Node {
	sessions := c.Sessions.Summary()
	return h.Section(h.Class("card "+c.Tone), h.ID(fmt.Sprint("fold-", c.ID)),
		h.Header(
			h.H2(g.Text(c.Name)),
			ui.Badge(c.Tone, c.state()),
			ui.Muted(g.Textf("for %s · ", age(c.Since)), g.If(c.NotReady != "", g.Text("not ")), g.Text("ready"),
				g.If(c.Name != c.Bucket, g.Text(" · bucket "+c.Bucket)))),
		c.storeAndLabels(),
		g.Map(c.Problems, problemBox),
		h.Dl(h.Class("facts"), c.followerFacts(), c.fleetFacts(), c.storeFacts()),
		g.If(len(c.Elections) > 0, titled("Elections", ui.Scroll(ui.Table(c.Elections, electionCells,
			ui.Th("Election"), ui.Th("State"), ui.Th("Terms won", ui.WideNum), ui.Th("Work failed", ui.WideNum))))),
		g.If(sessions != "", titled("Sessions", h.P(g.Text(sessions)))),
		g.Map(c.Reconcilers, func(r runtime.ReconcileStatus) g.Node { return reconcilerSection(r, now) }),
		titled("Tables", ui.Scroll(ui.Table(c.Tables, tableCells, ui.Th("Table"), ui.Th("Keys", ui.Wide),
			ui.Th("Rows", ui.Num), ui.Th("Updates", ui.Num), ui.Th("Removed", ui.Num), ui.Th("Rejected", ui.Num)))),
		g.Map(c.Tables, massDeleteSection),
		c.rejectedSection(),
		g.If(len(c.Unmatched) > 0, titled("Keys of no table", ui.Table(slices.Sorted(maps.Keys(c.Unmatched)),
			c.unmatchedCells, ui.Th("First token"), ui.Th("Updates", ui.Num)))),
		repairSection("Last repair", c.Repair),
		repairSection("Last audit", c.Audit))
}

func titled(title string, content ...g.Node) g.Node {
	return g.Group{h.H3(g.Text(title)), g.Group(content)}
}

func (c card) state() string {
	if c.Failures > 0 && c.State != runtime.StateStopped {
		return string(c.State) + ", failing"
	}
	return string(c.State)
}

func (c card) behind() string {
	switch {
	case !c.BehindSince.IsZero():
		return age(c.BehindSince)
	case c.WatchUp:
		return "0s"
	}
	return "unknown"
}

func (c card) storeAndLabels() g.Node {
	place := ui.Code(c.Store.Path)
	if c.Store.InMemory {
		place = g.Text("in memory")
	}
	line := g.Group{g.Text(c.Store.Backend + " store "), place}
	if c.Fleet != nil {
		for _, name := range slices.Sorted(maps.Keys(c.Fleet.Labels)) {
			line = append(line, g.Text(" · "), ui.Code(visible(name)+"="+visible(c.Fleet.Labels[name])))
		}
	}
	return ui.Note(line)
}

func problemBox(p Problem) g.Node {
	return h.Div(h.Class("problem"),
		h.P(h.A(h.Href(p.Runbook), h.Title("Open the runbook"), g.Text(p.Alert)), g.Text(" "+wholeSeconds(p.Text))),
		g.If(p.Hint != "", ui.Note(g.Text("Hint: "+p.Hint))))
}

func (c card) followerFacts() g.Group {
	applied := fmt.Sprintf("%d of %d", c.Applied, c.Head)
	if c.Pending > 0 {
		applied += ", " + human.Count(c.Pending) + " pending"
	}
	updated, running, audit := "none since the start", "nothing", "none"
	if !c.LastApply.IsZero() {
		updated = age(c.LastApply) + " ago"
	}
	if b := c.Busy; b != nil && b.Table != "" {
		running = fmt.Sprintf("%s of %s, %s", b.Part, b.Table, age(b.Since))
	} else if b != nil {
		running = fmt.Sprintf("%s, %s", b.Part, age(b.Since))
	}
	if c.RoutineAudit {
		audit = "routine"
	} else if c.Owed != "" {
		audit = "yes"
	}
	return g.Group{
		ui.Fact("Applied revision", applied),
		g.If(!c.Store.InMemory, ui.Fact("Durable revision", c.Durable)),
		ui.Fact("Behind", c.behind()),
		ui.Fact("Last update", updated),
		ui.Fact("Running now", running),
		ui.Fact("Pending audit", audit),
	}
}

func (c card) fleetFacts() g.Group {
	if c.Fleet == nil {
		return nil
	}
	membership := ", one of " + human.Count(c.Fleet.Nodes)
	if c.Fleet.Error != "" {
		membership = ", not joined"
	}
	return g.Group{ui.Fact("Fleet", visible(c.Fleet.Name)+membership), ui.Fact("Version", visible(c.Fleet.Version))}
}

func (c card) storeFacts() (facts g.Group) {
	if p := c.Progress; p != nil {
		progress := fmt.Sprintf("%s, %s keys", p.Stage, human.Count(p.Keys))
		if p.Left != 0 {
			progress += fmt.Sprintf(", %d%%, about %s left", p.Percent, p.Left)
		}
		facts = append(facts, ui.Fact("Repair", progress))
	}
	facts = append(facts,
		g.If(c.Store.DiskBytes > 0, ui.Fact("Store on disk", human.Bytes(c.Store.DiskBytes))),
		g.If(c.Store.MemoryBytes > 0, ui.Fact("Store in memory", human.Bytes(c.Store.MemoryBytes))),
		g.If(c.Store.TotalBytes > 0, ui.Fact("Disk free", human.Bytes(c.Store.FreeBytes))))
	if e := c.Export; e != nil {
		newest := "none"
		if !e.Newest.IsZero() {
			newest = fmt.Sprintf("%s ago, revision %d", age(e.Newest), e.Revision)
		}
		facts = append(facts, ui.Fact("Newest export", newest))
	}
	return facts
}

func electionCells(e runtime.ElectionStatus) g.Group {
	return g.Group{
		h.Td(ui.Code(visible(sessions.ElectionLabel(e.Name)))), ui.Td(visible(e.Summary())),
		ui.Td(human.Count(e.Terms), ui.WideNum), ui.Td(human.Count(e.WorkFailures), ui.WideNum),
	}
}

func reconcilerSection(r runtime.ReconcileStatus, now time.Time) g.Node {
	cells := func(f runtime.ReconcileFailure) g.Group {
		return g.Group{
			h.Td(ui.Code(visible(f.Key))), ui.Td(visible(f.Error)),
			ui.Td(f.Attempts, ui.Num), ui.Td(age(f.Since), ui.WideNum),
		}
	}
	return titled("Reconcile of "+r.Table,
		h.P(g.Text(visible(r.Summary(now)))),
		g.If(len(r.FailingKeys) > 0, ui.Scroll(ui.Table(r.FailingKeys, cells,
			ui.Th("Key"), ui.Th("Error"), ui.Th("Attempts", ui.Num), ui.Th("Failing for", ui.WideNum)))))
}

func tableCells(t runtime.TableStatus) g.Group {
	rows := ui.Muted(h.Title("not counted"), g.Text("–"))
	if t.Rows != nil {
		rows = g.Text(human.Count(*t.Rows))
	}
	return g.Group{
		ui.Td(t.Name), h.Td(ui.Wide, ui.Code(t.Pattern)), h.Td(ui.Num, rows),
		ui.Td(human.Count(t.Updates), ui.Num), ui.Td(human.Count(t.Removed), ui.Num),
		ui.Td(human.Count(t.RejectedKeys), ui.Num),
	}
}

func massDeleteSection(t runtime.TableStatus) g.Node {
	d := t.MassDelete
	if d == nil {
		return nil
	}
	return titled("Last mass delete in "+t.Name, h.P(
		g.Textf("%s keys, beginning at %s", human.Count(d.Removed), clock(d.Since)),
		g.If(d.FirstRevision > 0, g.Textf(" with revision %d", d.FirstRevision))))
}

func (c card) rejectedSection() g.Node {
	var list g.Node
	if c.RejectedErr != nil {
		list = titled("Rejected", h.P(g.Text(c.RejectedErr.Error())))
	} else if len(c.Rejected.Keys) > 0 {
		list = titled("Rejected", ui.Scroll(ui.Table(c.Rejected.Keys, rejectedCells,
			ui.Th("Key"), ui.Th("Reason"), ui.Th("Revision", ui.WideNum))))
	}
	more := "More"
	if c.RejectedKeys > 0 {
		more += " of the " + human.Count(c.RejectedKeys) + " keys"
	}
	return g.Group{list, g.If(c.Rejected.More, h.P(ui.Link("rejected?limit=10000", more)))}
}

func rejectedCells(k RejectedKey) g.Group {
	key := ui.Code(visible(k.Key))
	if k.Record != nil {
		key = g.Textf("record %d", *k.Record)
	}
	return g.Group{
		h.Td(key),
		h.Td(g.Text(k.Code),
			g.If(k.Field != "", g.Group{g.Text(" in "), ui.Code(k.Field)}),
			g.If(k.Detail != "", ui.Note(g.Text(k.Detail)))),
		ui.Td(k.Revision, ui.WideNum),
	}
}

func (c card) unmatchedCells(token string) g.Group {
	name := g.Text("others")
	if token != "" {
		name = ui.Code(visible(token))
	}
	return g.Group{h.Td(name), ui.Td(human.Count(c.Unmatched[token]), ui.Num)}
}

func repairSection(title string, r *runtime.RepairReport) g.Node {
	if r == nil {
		return nil
	}
	return titled(title, h.P(ui.Muted(g.Text(clock(r.Began))), g.Text(" "+wholeSeconds(outcome(r)))))
}
