package shares

// Nodes with the same messages can serve different rows, since their programs differ, or since only one of them has
// seen the last good value of a rejected key.

// Contested is a key whose newest value a source would not write back by itself: it has rejected the value, or it has
// no table that says whether the value has expired.
type Contested struct {
	Key string
	// Newest is the revision of that value. Accepted is that of the value which the source would write, or 0.
	Newest, Accepted uint64
	Rejected         bool
}

// Served is what a node serves for a key.
type Served struct {
	// Revision is that of the row, or 0 for none. Rejected is true if the node has rejected a newer value.
	Revision uint64
	Rejected bool
	// HasTable is true if the key is in the node's scope and tables, and Keeps if that table keeps evicted rows.
	HasTable, Keeps bool
}

// Contest is the result of asking the other nodes about a source's contested keys.
type Contest struct {
	// Vouched has the keys whose newest value the source must write, since another node serves it.
	Vouched []string
	// Rivals are the nodes that serve a newer row than the source has. Keys has the keys of those rows.
	Rivals []Node
	Keys   []string
	// Unknown has the keys that match the tables of no node.
	Unknown []string
	// Better is a rival that has all that the source and the other rivals have, or nil.
	Better *Node
}

// outcome is the result for one contested key.
type outcome uint8

const (
	// asPlanned means that the source writes what it has accepted, if anything.
	asPlanned outcome = iota
	noTable
	writeNewest
	rivalHasMore
)

// judge returns the outcome for a key, and the revision of the newest row that any node serves.
func judge(key Contested, served []Served) (_ outcome, best uint64) {
	best = key.Accepted
	var hasTable, keeps, rejects bool
	for _, s := range served {
		if s.HasTable {
			hasTable = true
			keeps = keeps || s.Keeps
			rejects = rejects || s.Rejected
			best = max(best, s.Revision)
		}
	}

	switch {
	case key.Rejected:
	case !hasTable:
		return noTable, 0
	case !keeps:
		return asPlanned, 0
	case !rejects: // an older peer has an earlier value, but it shows that the table keeps its rows
		return writeNewest, key.Newest
	}

	switch best {
	case key.Accepted:
		return asPlanned, best
	case key.Newest:
		return writeNewest, best
	}
	return rivalHasMore, best
}

// Judge compares a source with its peers. served has, for each key, the answers of the peers in their order.
func (d Division) Judge(source Node, keys []Contested, peers []Node, served [][]Served) (c Contest) {
	type tally struct {
		isRival, lacksRow bool
		rejected          uint64
	}
	tallies := make([]tally, len(peers))

	for k, key := range keys {
		result, best := judge(key, served[k])
		switch result {
		case noTable:
			c.Unknown = append(c.Unknown, key.Key)
		case writeNewest:
			c.Vouched = append(c.Vouched, key.Key)
		case rivalHasMore:
			c.Keys = append(c.Keys, key.Key)
		}

		for p, s := range served[k] {
			t := &tallies[p]
			hasBest := s.HasTable && s.Revision == best
			needsBest := result != writeNewest && best > 0 // any node can write the newest value
			t.isRival = t.isRival || (hasBest && result == rivalHasMore)
			t.lacksRow = t.lacksRow || (needsBest && !hasBest)
			if s.Rejected {
				t.rejected++
			}
		}
	}

	for p, n := range peers {
		t := tallies[p]
		if !t.isRival {
			continue
		}
		c.Rivals = append(c.Rivals, n)

		hasAll := n.Applied >= source.Applied && n.Scope.Covers(source.Scope) && !t.lacksRow
		mayNameSource := n.Rejected > t.rejected // for keys that only it rejects
		if c.Better == nil && hasAll && !mayNameSource && d.HasShare(n) {
			c.Better = &n
		}
	}
	return c
}
