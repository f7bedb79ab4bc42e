package server

import (
	"fmt"
	"net/url"
	"strconv"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/human"
	ui "github.com/typedfold/fold/internal/sys/statuspage"
)

func (v *view) html() g.Node {
	state := ui.Badge("ok", "ready")
	if v.NotReady != "" {
		state = ui.Badge("bad", "not ready")
	}
	paged := v.Previous != nil || v.Next != nil
	return g.Group{
		h.Header(h.H1(g.Text("nova")), state,
			ui.Muted(g.Text(utc(v.Time)+" UTC"), g.If(v.Caller != "", g.Text(" · signed in as "+v.Caller))),
			h.Nav(ui.Link(v.Root+"../readyz", "readyz"), ui.Link(v.Root+"../openapi.yaml", "API"))),
		h.Section(h.Class("card"),
			h.Header(h.H2(g.Text("This node")), ui.Code(v.Node)),
			g.If(v.NotReady != "", h.P(h.Class("problem bad"), g.Text("The node is "+v.NotReady))),
			h.Dl(h.Class("facts"),
				ui.Fact("Streams led", v.Stats.Leads),
				ui.Fact("Append sessions", v.Stats.Sessions),
				ui.Fact("Open reads", v.Stats.Reads),
				ui.Fact("Unacknowledged", human.Bytes(v.InFlight)))),
		h.Section(h.Class("card"),
			h.Header(h.H2(g.Text("Streams")), g.If(paged, g.Group{
				ui.Muted(g.Textf("%d to %d of %d", v.From, v.To, v.Of)),
				h.Nav(v.pageLink("prev", "Previous", v.Previous), v.pageLink("next", "Next", v.Next)),
			})),
			v.streamList()),
		h.Section(h.Class("card"), h.H2(g.Text("Append sessions on this node")), v.sessionList()),
	}
}

func (v *view) pageLink(rel, text string, from *nova.Addr) g.Node {
	if from == nil {
		return nil
	}
	path := v.Root + url.PathEscape(from.Namespace) + "/" + url.PathEscape(from.Stream) + "/"
	return h.A(h.Rel(rel), h.Href(path), g.Text(text))
}

func (v *view) streamList() g.Node {
	switch {
	case v.Unlisted != "":
		return h.P(h.Class("problem bad"), g.Text("The streams can't be listed: "+v.Unlisted))
	case len(v.Streams) > 0:
		return ui.Scroll(ui.Table(v.Streams, v.streamCells,
			ui.Th("Stream"), ui.Th("Tail", ui.Num), ui.Th("Fencing token"), ui.Th("Last record (UTC)", ui.WideNum),
			ui.Th("Last\u00a0leader", ui.Wide), ui.Th("Storage", ui.WideNum), ui.Th("Size", ui.Num)))
	case v.Caller != "":
		return ui.Note(g.Text("There is no stream that this token may read."))
	}
	const create = "nova create nova://demo/events"
	return ui.Note(g.Text("There are none yet. Create one with "), ui.Code(create), g.Text("."))
}

func (v *view) streamCells(s streamView) g.Group {
	if s.Unavailable {
		return g.Group{addrCell(s.Addr), v.tailCells(s), h.Td(ui.WideNum), h.Td(ui.Num)}
	}

	storage := "file"
	if s.Memory {
		storage = "memory"
	}
	return g.Group{
		addrCell(s.Addr), v.tailCells(s),
		ui.Td(fmt.Sprintf("%d × %s", s.Replicas, storage), ui.WideNum), ui.Td(human.Bytes(s.Bytes), ui.Num),
	}
}

func (v *view) tailCells(s streamView) g.Group {
	if s.Problem != "" {
		return g.Group{h.Td(ui.Num, ui.Badge("bad", "unknown")), ui.Td(s.Problem), h.Td(ui.Wide, h.ColSpan("2"))}
	}
	none := ui.Muted(g.Text("none"))
	token, last, leader := none, none, none
	if s.Token != "" {
		token = ui.Code(strconv.Quote(s.Token))
	}
	if s.Tail.SeqNum > 0 {
		last = g.Text(utc(time.UnixMilli(s.Tail.Timestamp)))
	}
	if s.Leader == v.Node {
		leader = g.Text("this node")
	} else if s.Leader != "" {
		leader = ui.Code(s.Leader)
	}
	records := ui.Td(human.Count(s.Tail.SeqNum), ui.Num)
	return g.Group{records, h.Td(token), h.Td(ui.WideNum, last), h.Td(ui.Wide, leader)}
}

func (v *view) sessionList() g.Node {
	switch {
	case len(v.Sessions) > 0:
		return g.Group{
			ui.Scroll(ui.Table(v.Sessions, sessionCells,
				ui.Th("Stream"), ui.Th("Client"), ui.Th("Opened (UTC)", ui.Wide), ui.Th("Records", ui.Num))),
			g.If(v.MoreSessions > 0, ui.Note(g.Textf("Older sessions not shown: %d", v.MoreSessions))),
		}
	case v.Caller != "":
		return ui.Note(g.Text("None on a stream that this token may read."))
	}
	return ui.Note(g.Text("None."))
}

func sessionCells(s sessionView) g.Group {
	who := ui.Muted(g.Text("shown to admins"))
	if s.Admin {
		who = g.Group{g.Text(s.Caller + " "), ui.Code(s.Peer)}
	}
	records := human.Count(s.Records.Load())
	return g.Group{addrCell(s.Addr), h.Td(who), ui.Td(utc(s.Opened), ui.Wide), ui.Td(records, ui.Num)}
}

func addrCell(a nova.Addr) g.Node {
	return h.Td(h.Code(g.Text(a.Namespace+"/"), h.Wbr(), g.Text(a.Stream)))
}

func utc(t time.Time) string { return t.UTC().Format(time.DateTime) }
