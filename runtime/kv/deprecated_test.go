package kv

import "testing"

func TestDeprecatedNames(t *testing.T) {
	if got := [...]Owes{OwesIdentity, OwesMarkers, OwesListing}; got != [...]AuditReason{1, 2, 4} {
		t.Errorf("reasons are %d", got)
	}
	pending := Owed{Why: OwesMarkers, At: 7}
	if got, err := ParseOwed(pending.AppendBytes(nil)); err != nil || got != pending {
		t.Errorf("ParseOwed = %v, %v", got, err)
	}
	req := OpenRequest{Known: Incarnation{CreatedUnixNano: 5}, Stood: Stood{}}
	if got, err := ParseIncarnation(req.Known.AppendBytes(nil)); err != nil || got.CreatedUnixNano != 5 {
		t.Errorf("ParseIncarnation = %v, %v", got, err)
	}
	if got := Revision(9).Rank(); got != 9 {
		t.Errorf("Rank = %d", got)
	}
	if got := (Retention{First: 3}).Kernel(); !got.Known || got.First != 3 {
		t.Errorf("Kernel = %+v", got)
	}
}
