package layout

import "testing"

func TestANewerStoreThatReplacesNothing(t *testing.T) {
	older := Copy{Log: 1, Revision: 100, Written: 10, Loaded: true}
	for name, newer := range map[string]Copy{
		"it has adopted a rewound log": {Log: 1, Revision: 50, Written: 20, Loaded: true},
		"it is damaged":                {Log: 1, Revision: 101, Written: 20, Loaded: true, Damaged: true},
	} {
		if !Newer(newer, older) || Newer(older, newer) {
			t.Errorf("%s: a start takes the older store", name)
		}
		if Replaces(newer, older) || Replaces(older, newer) {
			t.Errorf("%s: one of the stores is removed", name)
		}
	}
}
