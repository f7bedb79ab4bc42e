package server

import (
	"crypto/sha256"
	"fmt"
	"os"

	"github.com/typedfold/fold/internal/sys/textin"
)

// Reload reads the file of LoadAuth again, and reports whether it has changed. After an error the previous grants
// stay in force. An empty list of grants revokes every token. Reload does nothing for an Auth from NewAuth or a pipe.
//
// If a token was removed or has lost a permission, its open reads end as unavailable. So do its sessions, once the
// batches that they have admitted are acknowledged. A client that connects again is checked against the new grants.
func (a *Auth) Reload() (changed bool, err error) {
	if a == nil || a.path == "" {
		return false, nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	b, err := textin.ReadFile(a.path)
	if err != nil {
		return false, fmt.Errorf("auth: %w", err)
	}
	digest := sha256.Sum256(b)
	if digest == a.loaded {
		return false, nil
	}
	listed, err := parseGrants(a.path, b)
	if err != nil {
		return false, err
	}
	if listed == nil {
		return false, fmt.Errorf(`auth: %s has no "grants"`, a.path)
	}
	grants, err := checkGrants(listed)
	if err != nil {
		return false, err
	}
	a.replace(grants)
	a.loaded = digest
	return true, nil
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
