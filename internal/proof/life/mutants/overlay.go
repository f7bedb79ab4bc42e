// Package mutants plants faults in the product, to show that a life catches them. All faults are in one build, each behind a
// switch. That build uses an overlay, so no switch is in the product's files.
package mutants

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
)

// switchEnv is the environment variable that names the active mutant.
const switchEnv = "FOLD_LIFE_MUTANT"

// switchFile is added to each patched package.
const switchFile = "package %s\n\nimport \"os\"\n\nvar activeMutant = os.Getenv(%q)\n"

// Mutant is one planted fault.
type Mutant struct {
	Name, Guarantee, Fault string
	// At is a text that File has once. The statements Then are added after its line. If At begins with "func", they are
	// added at the beginning of that function.
	File, At, Then string
	// Event is the event of a life that provokes the fault. Check is the claim of the judge that must then be false.
	Event, Check string
	// Package and Test name the test that catches a fault which no life does. Check is then a text in its failure.
	Package, Test string
}

// patch returns the text of the mutant's file with the fault. All lines keep their numbers.
func (m Mutant) patch(text string) (string, error) {
	if n := strings.Count(text, m.At); n != 1 {
		return "", fmt.Errorf("mutant %s: %s has %q %d times, want once; fit the mutant to the code", m.Name, m.File, m.At, n)
	}
	at := strings.Index(text, m.At)
	fault := fmt.Sprintf("if activeMutant == %q { %s }", m.Name, m.Then)
	if strings.HasPrefix(m.At, "func ") {
		at += strings.Index(text[at:], " {") + len(" {")
		return text[:at] + fault + ";" + text[at:], nil
	}
	line, _, _ := strings.Cut(text[at:], "\n")
	code, _, _ := strings.Cut(line, "//")
	at += len(code)
	return text[:at] + ";" + fault + text[at:], nil
}

// patchedFiles returns the texts of the overlay, by path.
func patchedFiles(root string) (map[string]string, error) {
	files := map[string]string{}
	var errs []error
	for _, m := range All {
		errs = append(errs, m.addTo(files, filepath.Join(root, m.File)))
	}
	return files, errors.Join(errs...)
}

func (m Mutant) addTo(files map[string]string, path string) error {
	if files[path] == "" {
		original, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("mutant %s: %w", m.Name, err)
		}
		files[path] = string(original)
	}
	text, err := m.patch(files[path])
	if err != nil {
		return err
	}
	parsed, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return fmt.Errorf("mutant %s: %w", m.Name, err)
	}
	files[path] = text
	files[filepath.Join(filepath.Dir(path), "activemutant.go")] = fmt.Sprintf(switchFile, parsed.Name.Name, switchEnv)
	return nil
}

// writeOverlay writes the patched files to dir, and the file for go build -overlay to overlayIn(dir).
func writeOverlay(dir string) error {
	files, err := patchedFiles(".")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, strings.ReplaceAll(filepath.ToSlash(path), "/", "-")+".patched")
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(overlayIn(dir), overlay, 0o600)
}

func overlayIn(dir string) string { return filepath.Join(dir, "overlay.json") }
