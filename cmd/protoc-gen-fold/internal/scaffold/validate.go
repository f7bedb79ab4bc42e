package scaffold

import (
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// validateProto declares the rules of the protovalidate that fold links. The Go modules of protovalidate lack this file.
//
//go:embed files/validate.proto.txt
var validateProto []byte

const validateFile = "third_party/buf/validate/validate.proto"

// AddValidate writes protovalidate's proto file into the project in dir, in place of any earlier copy. It uses no network.
func AddValidate(dir string, log io.Writer) error {
	p := project{dir: dir}
	if !p.has("third_party") {
		return errors.New("there is no folder third_party here; run this where you ran init, or make that folder and add it to the modules in buf.yaml")
	}
	fmt.Fprintln(log, "write", validateFile)
	if err := os.MkdirAll(filepath.Dir(p.path(validateFile)), 0o755); err != nil {
		return err
	}
	return os.WriteFile(p.path(validateFile), validateProto, 0o644)
}
