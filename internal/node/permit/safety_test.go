package permit

import (
	"testing"

	"github.com/typedfold/fold/internal/store/layout"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/runtime/kv"
	"github.com/typedfold/fold/runtime/protocol"
)

func TestWhatAPermitSaysAboutANodesScope(t *testing.T) {
	all := kv.AllKeys().String()
	listing := Permit{Checked: all, StoreWritten: 300, WrittenBack: []WrittenStore{
		{Scope: "a.", Log: 1, Revision: 30}, {Scope: "b.", Log: 1, Revision: 20}, {Scope: all, Log: 1, Revision: 10},
	}}

	for name, c := range map[string]struct {
		permit Permit
		scope  string
		log    int64
		// cursor is a tenth of the time of the node's last message.
		cursor      uint64
		wantWritten int64
		wantListed  bool
	}{
		"one store":                  {Permit{Checked: "a.", StoreWritten: 300}, "a.x.", 1, 40, 300, false},
		"one store of another scope": {Permit{Checked: "a.", StoreWritten: 300}, "b.", 1, 40, 0, false},
		"a forced permit":            {Permit{StoreWritten: 300}, "b.", 1, 40, 300, false},
		"as far as its store":        {listing, "a.", 1, 30, 301, false},
		"behind two stores":          {listing, "a.,b.", 1, 20, 300, false},
		"further than one of two":    {listing, "a.,b.", 1, 25, 249, true},
		"as far as the wide store":   {listing, all, 1, 10, 300, false},
		"further than the wide one":  {listing, all, 1, 11, 109, true},
		"further than all":           {listing, "a.", 1, 40, 300, true},
		"behind only another tenant": {listing, "b.", 1, 25, 249, true},
		"of another log":             {listing, "b.", 2, 25, 300, false},
	} {
		last := kv.Sample{Revision: c.cursor, UnixNano: 10 * int64(c.cursor)}
		facts := layout.Facts{
			Cursor: kv.CursorAt(c.cursor),
			Log:    kv.LogIdentity{CreatedUnixNano: c.log, Samples: []kv.Sample{last}},
		}

		got := c.permit.seenFrom(testkit.Value(kv.ParseScope(c.scope)), facts)
		if isListed := got.Lacked != nil; got.Written != c.wantWritten || isListed != c.wantListed {
			t.Errorf("%s: got the time %d and a list %t, want %d and %t",
				name, got.Written, isListed, c.wantWritten, c.wantListed)
		}
		if want := c.wantListed && c.cursor <= 30 && c.scope != "b."; got.AsFarInPart != want {
			t.Errorf("%s: got %t for a narrower store that is as far, want %t", name, got.AsFarInPart, want)
		}
	}

	for key, want := range map[string]bool{"a.x": false, "b.x": true, "c.x": true} {
		if got := listing.storesOf(1).lack(key, protocol.Moment{Revision: 30}); got != want {
			t.Errorf("the stores lack revision 30 of %s: got %t, want %t", key, got, want)
		}
	}
}
