package server

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/typedfold/fold/internal/sys/textin"
)

// rewriteTime is how long a file may stay empty or unfinished before the tokens that it lacks count as removed.
const rewriteTime = 10 * time.Second

// authFile is what Reload knows of the file of LoadAuth.
type authFile struct {
	path  string  // "" for none
	valid []Grant // of its last valid content

	digest  [sha256.Size]byte // of the content that was read last
	since   time.Time         // when that content was first read
	applied bool              // the grants in force follow that content
	err     error             // what is wrong with it
}

// Reload reads the file of LoadAuth again, and reports whether it has applied a change. An empty list of grants revokes
// every token. Reload does nothing for an Auth from NewAuth or a pipe.
//
// A file with a mistake gives an error and grants nothing new, but a token that was removed or commented out is revoked
// all the same. A file that is empty or ends early may still be being written, so it revokes tokens only once Reload
// has found it unchanged for 10 s. While the file is missing or can't be opened, the grants stay in force.
//
// If a token was removed or has lost a permission, its open reads end as unavailable. So do its sessions, once the
// batches that they have admitted are acknowledged. A client that connects again is checked against the new grants.
func (a *Auth) Reload() (changed bool, err error) {
	if a == nil || a.file == nil {
		return false, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.file
	text, encodingErr, err := readDamaged(f.path)
	if err != nil {
		return false, fmt.Errorf("auth: %w", err)
	}
	digest := sha256.Sum256(text)
	if encodingErr != nil {
		digest = sha256.Sum256(digest[:]) // the same text may become valid in another encoding
	}
	if digest != f.digest {
		f.digest, f.since, f.applied = digest, time.Now(), false
	}
	if f.applied {
		return false, f.err
	}
	listed, err := listedGrants(f.path, text)
	if encodingErr != nil {
		err = fmt.Errorf("auth: %w", encodingErr)
	}
	switch {
	case err == nil:
		f.valid = listed
	case isUnfinished(text) && time.Since(f.since) < rewriteTime:
		return false, err
	default:
		listed = stillGranted(f.valid, text)
		if names := reducedGrants(f.valid, listed); len(names) > 0 {
			err = fmt.Errorf("%w; revoked what the file no longer grants to %q", err, names)
		}
	}
	f.applied, f.err = true, err
	changed = err == nil || !sameGrants(a.current(), listed)
	a.replace(grantsOf(listed))
	return changed, err
}

// readDamaged reads a text file. If its encoding is wrong, it returns that error with a text whose ASCII is intact.
func readDamaged(path string) (text []byte, encodingErr, err error) {
	text, err = textin.ReadFile(path)
	if !errors.As(err, new(*textin.EncodingError)) {
		return text, nil, err
	}
	encodingErr = err
	text, err = os.ReadFile(path)
	text = bytes.TrimLeft(text, textin.BOM+"\xff\xfe")
	return bytes.ReplaceAll(text, []byte{0}, nil), encodingErr, err
}

// listedGrants returns the grants of a valid file.
func listedGrants(path string, text []byte) ([]Grant, error) {
	listed, err := parseGrants(path, text)
	if err != nil {
		return nil, err
	}
	if listed == nil {
		return nil, fmt.Errorf(`auth: %s has no "grants"`, path)
	}
	return listed, checkGrants(listed)
}

// reducedGrants returns the names of the grants that are missing from left, or have fewer permissions there.
func reducedGrants(grants, left []Grant) (names []string) {
	for _, g := range grants {
		isKept := func(l Grant) bool { return l.Token == g.Token && (&grant{Grant: l}).covers(g) }
		if !slices.ContainsFunc(left, isKept) {
			names = append(names, g.Name)
		}
	}
	return names
}

func sameGrants(current []grant, listed []Grant) bool {
	return slices.EqualFunc(current, listed, func(c grant, l Grant) bool {
		return c.Name == l.Name && c.Token == l.Token && c.covers(l) && (&grant{Grant: l}).covers(c.Grant)
	})
}

// replace installs grants, and then revokes the previous ones that they don't cover.
func (a *Auth) replace(grants []grant) {
	revoked := map[[sha256.Size]byte]grant{}
	for _, old := range a.current() {
		revoked[old.sum] = old
	}
	for i := range grants {
		if old, ok := revoked[grants[i].sum]; ok && grants[i].covers(old.Grant) {
			grants[i].revoked = old.revoked
			delete(revoked, old.sum)
		}
	}
	a.grants.Store(&grants)
	for _, old := range revoked {
		close(old.revoked)
	}
}

func (a *Auth) current() []grant {
	if grants := a.grants.Load(); grants != nil {
		return *grants
	}
	return nil
}

// covers reports whether g has every permission of other.
func (g *grant) covers(other Grant) bool {
	for namespace, list := range other.Namespaces {
		for _, v := range list {
			if !(caller{grant: g}).may(v, namespace) {
				return false
			}
		}
	}
	return true
}

// revoked returns a channel that is closed when the caller's grant is revoked. It is nil without a grant.
func (c caller) revoked() <-chan struct{} {
	if c.grant == nil {
		return nil
	}
	return c.grant.revoked
}

// checkRevoked returns errRevoked if the caller's grant was revoked after the call began.
func (c caller) checkRevoked() error {
	select {
	case <-c.revoked():
		return errRevoked
	default:
		return nil
	}
}

// isRegular reports whether path leads to a regular file. A pipe can be read only once.
func isRegular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
