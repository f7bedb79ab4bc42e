package repair

import (
	"errors"

	"github.com/typedfold/fold/internal/kv/settle"
)

// explainMove changes the reason and the hint of a refusal if the fold may have moved between a mirror and its origin.
func (p *Repairer) explainMove(e *RefusedError) {
	moved, ok := errors.AsType[*settle.MovedError](e.Err)
	if !ok {
		return
	}

	when := ""
	if moved.Move == settle.ToMirror {
		when = " once the mirror has caught up"
	}
	e.Why = moved.Why()
	e.What = "if you have moved the node to or from a mirror, by its server or by Config.Domain, run " +
		p.command("adopt-log", moved.Flags...) + " against its new server" + when +
		", which shows the rows that this bucket lacks, and then replaces the node's rows with the bucket's; " +
		"or move the node back; if it has not moved, " + e.What
}
