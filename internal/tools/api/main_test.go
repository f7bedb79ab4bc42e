package main

import "testing"

func TestOnlyListedNamesAreGuarded(t *testing.T) {
	l := parseList("# A comment.\nfold.DB\n-fold.DB.Old\nfold/a.New\nfold/a.Table\nfold/a.LogIdentity.*\nfold/b.T.*\n")
	for line, want := range map[string]bool{
		"Incompatible changes:":                 false,
		"- of another form":                     true,
		"- DB: removed":                         true,
		"- DB[T].Close: removed":                true,
		"- DB[T].Old: removed":                  false,
		"- ./a.New: removed":                    true,
		"- ./a.Other: removed":                  false,
		"- ./b.New: removed":                    false,
		"- ./b.T: removed":                      false,
		"- ./b.(*T).Get: removed":               true,
		"- ./a.LogIdentity.Floor: removed":      true,
		"- ./a.Table: no longer implements I":   false,
		"- package " + module + "/a: removed":   true,
		"- package " + module + "/b: removed":   false,
		"- ./a.New: changed from int to string": true,

		"- ./a.(*view[K, V]).Get, method set of *Table[K, V]: removed":                         true,
		"- ./a.New: changed from " + module + "/a.LogIdentity to " + module + "/c.LogIdentity": false,
	} {
		if got := l.isBrokenBy(line); got != want {
			t.Errorf("%s: got %t, want %t", line, got, want)
		}
	}
}
