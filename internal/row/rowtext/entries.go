package rowtext

const notARow = "this input has NATS keys with their values, not rows"

// convertEntries is the command that turns such entries into rows. As in fold schema infer, a key's last entry wins.
const convertEntries = `jq -cs 'INDEX(.key)[] | select(.operation // "" | test("del|purge"; "i") | not) | ` +
	`{"$key": .key, "$raw": (.value_base64 // (.value | @base64))}'`

// isBucketEntry reports whether n is what fold schema infer reads from a file, and can't be a row of t. The table is
// the zero value if it is unknown.
func (r *Reader) isBucketEntry(n *node, t Table) bool {
	if n.member("key") == nil || n.member(memberTable) != nil {
		return false
	}
	for _, value := range []string{"value", "value_base64"} {
		if n.member(value) != nil {
			return t.Schema == nil || !r.hasMember(t, "key") || !r.hasMember(t, value)
		}
	}
	return false
}

// refuseEntry records a mistake for the first entry of each input. Only the first of those has the long advice.
func (r *Reader) refuseEntry(n *node) {
	switch {
	case r.hasEntries:
	case r.hadEntries:
		r.fail(n.line, notARow)
	default:
		r.fail(n.line, "%s; convert each table's lines with `%s`, and give --table", notARow, convertEntries)
	}
	r.hasEntries = true
	r.hadEntries = true
}

// hasMember reports whether t has a field or a key variable of that name.
func (r *Reader) hasMember(t Table, name string) bool {
	for i := range t.Schema.Vars {
		if t.Schema.Vars[i].Name == name {
			return true
		}
	}
	return r.field(t.Type.Descriptor(), name) != nil
}
