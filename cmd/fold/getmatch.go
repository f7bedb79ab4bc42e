package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/cli/tables"
	"github.com/typedfold/fold/internal/row/index"
	"github.com/typedfold/fold/internal/row/rowtext"
	"github.com/typedfold/fold/internal/row/schema"
	"github.com/typedfold/fold/internal/row/secret"
	"github.com/typedfold/fold/runtime/kv"
)

const matchHelp = `--match prints what an index with host, path or cidr yields, the most specific row first.
Its value is a host, a path or an IP address. For a host and a path give a URL, such as shop.example/api. If the index
also has a cidr, give the address in a second --match. Give each of the index's ordinary fields as FIELD=VALUE. Other
fields filter the result.`

// rowMatch is the lookup that --match asks for.
type rowMatch struct {
	matcher *index.Matcher
	query   index.Query
	// candidates has every key that can take part. The user's other fields don't narrow it, since with stop_at_host a
	// row that is not printed can keep another from matching.
	candidates *tables.Selection
}

// newMatch returns the lookup of --match. It takes the index's exact fields from args, and returns the other arguments.
func (g *getCommand) newMatch(args []string) (_ *rowMatch, rest []string, err error) {
	ix, values, err := g.matchedIndex()
	if err != nil {
		return nil, nil, err
	}
	m := &rowMatch{}
	if m.query, err = parseQuery(ix, values); err != nil {
		return nil, nil, err
	}

	var exact []protoreflect.Value
	var keyFields []string
	rest = slices.Clone(args)
	for _, f := range ix.Fields {
		if slices.ContainsFunc(f.Path, secret.Marked) && !g.showSecrets {
			return nil, nil, cli.Usage("add --show-secrets",
				"field %s is a secret, and a match would reveal its value", f.Name)
		}
		if f.Match != schema.MatchExact {
			continue
		}
		i := slices.IndexFunc(rest, func(arg string) bool {
			pair, ok := cli.ParsePair(arg)
			return ok && rowtext.ProtoPath(g.table.Codec.Message.Descriptor(), pair.Name) == f.Name
		})
		if i < 0 {
			return nil, nil, cli.Usage("add "+f.Name+"=VALUE", "index %s also needs the field %s", ix.Name, f.Name)
		}
		pair, _ := cli.ParsePair(rest[i])
		value, err := rowtext.ParseValue(f.Field(), pair.Value)
		if err != nil {
			return nil, nil, cli.Usage("", "field %s: %w", f.Name, err)
		}
		exact, rest = append(exact, value), slices.Delete(rest, i, i+1)
		isInKey := g.table.Schema.HasVar(f.Name)
		if isInKey && !f.IgnoreCase {
			keyFields = append(keyFields, f.Name+"="+pair.Value)
		}
	}

	if m.matcher, err = index.NewMatcher(g.table.Codec, ix.Name, exact); err != nil {
		return nil, nil, cli.Usage("", "%w", err)
	}
	m.candidates, err = g.table.Select(keyFields)
	return m, rest, err
}

// matchedIndex returns the index that --match names, and the values that it gives.
func (g *getCommand) matchedIndex() (_ *schema.Index, values []string, _ error) {
	t, name := g.table, ""
	hint := "to find rows by a field, give FIELD=VALUE without --match"
	if names := matchingIndexes(t); names != nil {
		hint = "write --match " + strings.Join(names, "=VALUE or --match ") + "=VALUE; " + hint
	}
	for i, arg := range g.matches {
		pair, ok := cli.ParsePair(arg)
		if !ok {
			return nil, nil, cli.Usage(hint, "--match lacks an equals sign")
		}
		if i > 0 && pair.Name != name {
			return nil, nil, cli.Usage("leave one out", "--match names both %q and %q", name, pair.Name)
		}
		name, values = pair.Name, append(values, pair.Value)
	}

	i := slices.IndexFunc(t.Schema.Indexes, func(ix schema.Index) bool { return ix.Name == name && ix.Longest() })
	if i < 0 {
		return nil, nil, cli.Usage(hint, "table %s has no index %q with host, path or cidr", t.Name, name)
	}
	return &t.Schema.Indexes[i], values, nil
}

// matchingIndexes returns the names of a table's indexes that have patterns.
func matchingIndexes(t *tables.Table) (names []string) {
	for _, ix := range t.Schema.Indexes {
		if ix.Longest() {
			names = append(names, ix.Name)
		}
	}
	return names
}

// parseQuery reads the values of --match: one for the host and the path, and then one for the address.
func parseQuery(ix *schema.Index, values []string) (q index.Query, err error) {
	has := func(kind schema.Match) bool {
		return slices.ContainsFunc(ix.Fields, func(f schema.IndexField) bool { return f.Match == kind })
	}
	hasHost, hasPath := has(schema.MatchHost), has(schema.MatchPath)
	var forms []string
	switch {
	case hasHost && hasPath:
		forms = []string{"HOST/PATH"}
	case hasHost:
		forms = []string{"HOST"}
	case hasPath:
		forms = []string{"/PATH"}
	}
	if has(schema.MatchCIDR) {
		forms = append(forms, "ADDRESS")
	}
	flag := "--match " + ix.Name + "="
	hint := "write " + flag + strings.Join(forms, " "+flag)
	if len(values) != len(forms) {
		return q, cli.Usage(hint, "index %s takes %s, got %d", ix.Name, plural(len(forms), "value"), len(values))
	}

	if hasHost {
		q.Host, q.Path, err = splitURL(values[0])
	} else if hasPath {
		q.Path = values[0]
	}
	if err == nil && has(schema.MatchCIDR) {
		if q.Addr, err = netip.ParseAddr(values[len(values)-1]); err != nil {
			err = errors.New("expected one IP address, such as 10.1.2.3")
		}
	}
	if err != nil {
		return q, cli.Usage(hint, "index %s: %w", ix.Name, err)
	}
	return q, nil
}

// splitURL returns the Host and the URL.Path of an HTTP request for a URL, which needs no scheme. A text without a
// slash is a host. Its error does not quote the URL, which may have a password.
func splitURL(text string) (host, path string, _ error) {
	before, _, hasSlash := strings.Cut(text, "/")
	if !hasSlash {
		return text, "/", nil
	}
	if hasScheme := strings.HasPrefix(text[max(len(before)-1, 0):], "://"); !hasScheme {
		text = "//" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return "", "", errors.New("expected a host, or a valid URL that has one")
	}
	return u.Host, cmp.Or(u.Path, "/"), nil
}

// matching returns the entries that the match yields and that are selected, in the order of the match.
func (g *getCommand) matching(entries []kv.Entry, selected *tables.Selection) (found []kv.Entry) {
	rejected := 0
	for i := range entries {
		m, err := g.table.Decode(&entries[i].Update)
		if err != nil || g.table.Validate(m) != nil {
			rejected++
			continue
		}
		g.match.matcher.Add(entries[i].Key, m, i)
	}
	if rejected > 0 {
		g.printWarning(fmt.Sprintf("the match skips %s that nodes reject, though they may serve an earlier value; "+
			"%s shows the reasons", plural(rejected, "row"), g.backquoted("get", g.table.Name)))
	}

	for _, i := range g.match.matcher.Match(&g.match.query) {
		if selected.Contains(entries[i].Key) {
			found = append(found, entries[i])
		}
	}
	return found
}

// completeMatch offers the indexes of the table that have patterns.
func (g *getCommand) completeMatch(
	c *cobra.Command, args []string, begun string,
) (words []string, how cobra.ShellCompDirective) {
	how = cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
	s, err := g.loadSchema(c.Context(), &g.tableFlags)
	if err != nil || len(args) == 0 {
		return nil, how
	}
	t, err := s.Table(args[0])
	if err != nil {
		return nil, how
	}
	for _, name := range matchingIndexes(t) {
		if strings.HasPrefix(name, begun) {
			words = append(words, name+"=")
		}
	}
	return words, how
}
