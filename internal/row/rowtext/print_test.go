package rowtext

import "testing"

func TestAnExponentInYAMLHasADot(t *testing.T) {
	for text, want := range map[string]string{
		"1e-7": "1.0e-7", "-2e+21": "-2.0e+21", "1.5e-9": "1.5e-9", "12": "12", "true": "true", "false": "false",
	} {
		if got := string(appendYAML(nil, &node{kind: literal, text: text}, 0, false)); got != want+"\n" {
			t.Errorf("%s: got %q, want %q", text, got, want+"\n")
		}
	}
}
