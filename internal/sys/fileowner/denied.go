package fileowner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/typedfold/fold/internal/sys/disk"
	"github.com/typedfold/fold/internal/sys/shell"
)

// DeniedError is a "permission denied" with the owner of the file or folder that is in the way.
type DeniedError struct {
	err         error
	path        string
	mode        fs.FileMode
	owner, self User
	hint        string
}

func (e *DeniedError) Error() string {
	if errors.As(e.err, new(*DeniedError)) {
		return e.err.Error()
	}
	return fmt.Sprintf("%v; %s belongs to %v and has mode %04o, and this process runs as %v",
		e.err, e.path, e.owner, e.mode.Perm(), e.self)
}

func (e *DeniedError) Unwrap() error { return e.err }

// Hint returns advice for the operator.
func (e *DeniedError) Hint() string { return e.hint }

// Explain returns a *DeniedError if err denies access to a file, and otherwise err.
//
// data names the folder, or the files, that the caller works on. The hint suggests a new owner for nothing else.
func Explain(err error, data ...string) error {
	if !errors.Is(err, fs.ErrPermission) || Self() < 0 {
		return err
	}
	if inner, ok := errors.AsType[*DeniedError](err); ok {
		if _, inData := inner.locate(data); !inData {
			return err
		}
		outer := *inner // this caller knows more of what belongs together
		outer.err, outer.hint = err, inner.advise(inner.path, data)
		return &outer
	}
	denied := deniedPath(err, data)
	if denied == "" {
		return err
	}
	denied = absolute(denied)
	path, info, statErr := nearest(denied)
	if statErr != nil {
		return err
	}
	e := &DeniedError{err: err, path: path, mode: info.Mode(), owner: inodeOf(info).user, self: Self()}
	e.hint = e.advise(denied, data)
	return e
}

// deniedPath returns the file that err denies, or its folder if the call would have changed that. It may return "".
func deniedPath(err error, data []string) string {
	if link, ok := errors.AsType[*os.LinkError](err); ok && errors.Is(link, fs.ErrPermission) {
		return filepath.Dir(link.New)
	}
	file, ok := errors.AsType[*fs.PathError](err)
	switch {
	case !ok || !errors.Is(file, fs.ErrPermission):
		return ""
	case file.Op == "remove" || file.Op == "unlinkat":
		return filepath.Dir(file.Path)
	case filepath.IsAbs(file.Path) || !slices.Contains([]string{"openat", "statat", "mkdirat"}, file.Op):
		return file.Path
	case len(data) > 0: // the path is relative to an os.Root
		return filepath.Join(data[0], file.Path)
	}
	return ""
}

// locate returns the paths of data that exist, and whether what is in the way is at or below one of them.
func (e *DeniedError) locate(data []string) (present []string, inData bool) {
	for _, path := range data {
		if resolved, err := disk.RealPath(absolute(path)); err == nil { // chown -R follows no link
			present = append(present, resolved)
			inData = inData || within(absolute(path), e.path) || within(resolved, e.path)
		}
	}
	return present, inData
}

func (e *DeniedError) advise(denied string, data []string) string {
	const inPod = "; in Kubernetes, set fsGroup and leave out fsGroupChangePolicy"
	present, inData := e.locate(data)
	chown := fmt.Sprintf("run `chown -R %d %s` as root", e.self, shell.Words(present...))
	switch {
	case e.owner == e.self && e.modeAdmitsOwner():
		return "the mode allows it, so check the mount, the file's attributes, and policies such as SELinux"
	case e.owner == e.self && inData:
		return fmt.Sprintf("run `chmod -R u+rwX %s`", shell.Words(present...))
	case e.owner == e.self:
		return fmt.Sprintf("run `chmod u+rwX %s`, or choose another path", shell.Words(e.path))
	case inData && holdsOtherData(present[0]) && absolute(data[0]) == e.path:
		return fmt.Sprintf("%s holds other folders; choose a new folder inside it, or run as %v", e.path, e.owner)
	case inData:
		if _, other := Other(present[0]); !other {
			return fmt.Sprintf("%v has left files there; stop its process, and %s", e.owner, chown) + inPod
		}
		return fmt.Sprintf("run as the owner, %v; if the data is for %v from now on, %s",
			e.owner, e.self, chown) + inPod
	case len(data) == 1 && within(denied, absolute(data[0])) && isMissing(data[0]):
		return fmt.Sprintf("run as the owner, %v, or create the folder as root with `install -d -m 700 -o %d %s`",
			e.owner, e.self, shell.Words(absolute(data[0]))) + inPod
	}
	return fmt.Sprintf("run as %v, who owns %s, or choose a path that %v may use", e.owner, e.path, e.self)
}

func (e *DeniedError) modeAdmitsOwner() bool {
	if e.mode.IsDir() {
		return e.mode&0o700 == 0o700
	}
	return e.mode&0o600 == 0o600
}

// holdsOtherData reports whether dir is a folder such as /var/lib: one with subfolders, and without a lock of ours.
func holdsOtherData(dir string) (other bool) {
	entries, _ := os.ReadDir(dir) // the folder of a store usually can't be listed
	for _, e := range entries {
		if e.Name() == "LOCK" || e.Name() == "overlap.lock" {
			return false
		}
		other = other || e.IsDir() && e.Name() != "lost+found"
	}
	return other
}

// ExplainArtifact is Explain for the folder of an artifact. It never suggests a new owner, since the artifact's files
// may be links to those of a store.
func ExplainArtifact(err error, dir string) error {
	err = Explain(err, dir)
	if e, ok := errors.AsType[*DeniedError](err); ok && e.owner != e.self {
		if _, inData := e.locate([]string{dir}); inData {
			e.hint = fmt.Sprintf("run as the owner, %v, or make a copy that belongs to %v; "+
				"the artifact itself may share files with a store, so keep its owner", e.owner, e.self)
		}
	}
	return err
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}
