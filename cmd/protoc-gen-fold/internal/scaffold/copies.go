package scaffold

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
)

// This file writes and renews a project's copies of the proto files that its schema imports.

// validateProto declares the rules of the protovalidate that fold links. The Go modules of protovalidate lack this file.
//
//go:embed files/validate.proto.txt
var validateProto []byte

const (
	validateFile = "buf/validate/validate.proto"
	// ownValidateMark is in the header of the copy that AddValidate writes.
	ownValidateMark = "This copy is printed from the descriptor"
)

// AddValidate writes protovalidate's proto file into the workspace of dir, in place of an earlier copy of its own. It uses no network. It
// returns what the user must add to the buf files, which may be nothing.
func AddValidate(dir string, log io.Writer) (next string, err error) {
	r, err := repositoryAround(dir)
	switch {
	case err != nil:
		return "", err
	case r == nil && exists(filepath.Join(dir, "third_party")):
		return "", writeCopy(filepath.Join(dir, "third_party", filepath.FromSlash(validateFile)), validateProto, log)
	case r == nil:
		return "", errors.New("there is no buf.yaml or buf.gen.yaml here or above; run this where you run buf")
	}
	if err := r.checkVersions(); err != nil {
		return "", err
	}
	for _, config := range r.configs() {
		if contains(config, "buf.build/bufbuild/protovalidate") {
			return shown(config) + " has protovalidate in its deps, so no copy is needed.\n", nil
		}
	}
	file := r.copyOf(validateFile)
	if file != "" && !contains(file, ownValidateMark) {
		return "The workspace has its own " + shown(file) + ", so no copy is needed.\n", nil
	}
	if file == "" {
		if file, err = r.placeFor(validateFile); err != nil {
			return "", err
		}
	}
	if err := writeCopy(file, validateProto, log); err != nil {
		return "", err
	}
	goDir, err := r.goModule()
	if err != nil {
		return "", err
	}
	return r.instructions(goDir), nil
}

// renewOptions brings the repository's copy of options.proto up to the fold that its Go module requires. It does nothing if there
// is no copy, or the module's source is not at hand. The plugin then warns of an old copy.
func (r *repository) renewOptions(ctx context.Context, log io.Writer) error {
	file := r.copyOf(options)
	goDir, err := r.goModule()
	if file == "" || err != nil {
		return nil
	}
	text, err := project{ctx, goDir, log}.optionsText()
	if err != nil {
		return nil
	}
	return renewCopy(file, text, log)
}

// renewCopy writes a proto file, unless it has the same declarations.
func renewCopy(file string, text []byte, log io.Writer) error {
	if have, err := os.ReadFile(file); err == nil && bytes.Equal(declarations(have), declarations(text)) {
		return nil // the user may have formatted it, or added a header
	}
	return writeCopy(file, text, log)
}

var commentOrSpace = regexp.MustCompile(`//.*|(?s:/\*.*?\*/)|[\s\x{FEFF}]+`)

// declarations returns a proto file without its comments and white space.
func declarations(text []byte) []byte { return commentOrSpace.ReplaceAll(text, nil) }

// writeCopy writes a file, unless it has that text.
func writeCopy(file string, text []byte, log io.Writer) error {
	have, err := os.ReadFile(file)
	switch {
	case bytes.Equal(have, text):
		return nil
	case err == nil:
		fmt.Fprintln(log, "renew", shown(file))
	default:
		fmt.Fprintln(log, "write", shown(file))
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

// contains reports whether a file can be read, and has a text.
func contains(file, text string) bool {
	have, _ := os.ReadFile(file)
	return bytes.Contains(have, []byte(text))
}
