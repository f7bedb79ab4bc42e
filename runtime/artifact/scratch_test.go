package artifact

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

func TestScratch(t *testing.T) {
	parent := t.TempDir()
	dead := filepath.Join(parent, stagePrefix+"dead", "store")
	testkit.Must(t, os.MkdirAll(dead, 0o700))
	a, err := NewScratch(parent)
	testkit.Must(t, err)
	b, err := NewScratch(parent)
	testkit.Must(t, err)
	for _, s := range []*Scratch{a, b} {
		testkit.Must(t, os.WriteFile(filepath.Join(s.Dir(), "file"), nil, 0o600))
	}
	left, err := os.ReadDir(parent)
	testkit.Must(t, err)
	if len(left) != 2 || a.Dir() == b.Dir() {
		t.Errorf("there are %v", left)
	}
	for _, s := range []*Scratch{a, b, b} {
		testkit.Must(t, s.Remove())
	}
	if left, err = os.ReadDir(parent); err != nil || len(left) != 0 {
		t.Errorf("left %v, %v", left, err)
	}
	absent := filepath.Join(parent, "not", "there")
	c, err := NewScratch(absent)
	testkit.Must(t, err)
	if filepath.Dir(c.Dir()) != absent {
		t.Errorf("it is %s", c.Dir())
	}
	testkit.Must(t, c.Remove())
	testkit.Must(t, os.WriteFile(filepath.Join(parent, "file"), nil, 0o600))
	if _, err := NewScratch(filepath.Join(parent, "file")); err == nil {
		t.Error("made one in a file")
	}
}
