//go:build unix

package main

import "testing"

func TestPutHonoursTheRevisionInItsRow(t *testing.T) {
	w := newRowWorld(t)
	w.expect("put Route {tenant: t, domain: a}", 0)
	read := w.expect("get Route --revisions", 0)
	w.expect("put Route {tenant: t, domain: a, node_id: newer, $revision: 1}", 0, "replaced")
	w.expect("put Route "+read, 1, "its revision is 2, not 1")
	for _, bad := range []string{"0", "-1", "two", "[2]", `""`} {
		w.expect("put Route {tenant: t, domain: a, $revision: "+bad+"}", 1, "$revision")
	}
	w.expect("get Route", 0, "newer")
	w.expect("put Route --if-revision 2 "+read, 0, "replaced")
	w.expect("delete Route tenant=t domain=a", 0)
	w.expect("put Route "+read, 1, "has no row")
	w.expect("put Route --create "+read, 0, "created")
}
