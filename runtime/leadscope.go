package runtime

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/typedfold/fold/internal/fold/sessions"
)

// inScopedTerm is the key under which the context of a term has its candidate's *sessions.Scopes.
type inScopedTerm struct{ f *Fold }

// compareScopes has the candidate fail if the leader reconciles only rows that this node lacks. Neither would then
// work on this node's rows. An election whose name has the scope in it needs no such check.
func (c *candidate) compareScopes(ctx context.Context) context.Context {
	partial := c.f.partialPrefixes()
	if c.Name == "" || len(partial) == 0 || namesScope(c.Name, partial) {
		return ctx
	}
	c.Scopes = &sessions.Scopes{Check: c.checkLeadersScope}
	return context.WithValue(ctx, inScopedTerm{c.f}, c.Scopes)
}

func (c *candidate) checkLeadersScope(leader []string) error {
	for _, t := range c.f.sink.tables {
		own, others := c.f.partOf(t), prefixesOf(t, leader)
		if !sessions.AreDisjoint(own, others) {
			continue
		}
		return &UnsupportedError{
			Op: "campaign", Setting: "Scope",
			Detail: fmt.Sprintf("the leader reconciles table %s only under %s, so nobody reconciles this node's %s",
				t.Name, strings.Join(others, ","), strings.Join(own, ",")),
			Advice: scopedElectionHint(c.Name, own[0]),
		}
	}
	return nil
}

// scopedElectionHint suggests a name for the election among the nodes with a prefix. name is "" for Lead.
func scopedElectionHint(name, prefix string) string {
	return fmt.Sprintf("hold an election for each scope, by passing Elect a name such as %q",
		strings.TrimPrefix(name+"/"+prefix, "/"))
}

// noteReconcile tells the other candidates if a leader's work, whose context is ctx, reconciles a part of a table.
func (f *Fold) noteReconcile(ctx context.Context, t *table) {
	if scopes, ok := ctx.Value(inScopedTerm{f}).(*sessions.Scopes); ok {
		scopes.Reconciles(f.partOf(t))
	}
}

// partOf returns the scope's prefixes in a table, or none if the node has the whole table.
func (f *Fold) partOf(t *table) []string {
	if f.o.Scope.Contains(t.Schema.Prefix()) {
		return nil
	}
	return prefixesOf(t, f.o.Scope.List())
}

// prefixesOf returns the prefixes with which a key of the table may begin.
func prefixesOf(t *table, prefixes []string) []string {
	return slices.DeleteFunc(slices.Clone(prefixes), func(p string) bool { return !mayBeginWith(t.Schema, p) })
}
