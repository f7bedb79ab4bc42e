package server

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"

	"github.com/typedfold/fold/internal/nova"
	"github.com/typedfold/fold/internal/sys/textin"
)

// Verb is a permission that a bearer token has in a namespace.
type Verb string

const (
	VerbRead   Verb = "read"   // read records, tails and the installed fencing token
	VerbAppend Verb = "append" // append records
	VerbFence  Verb = "fence"  // install, rotate and clear fencing tokens, and campaign
	VerbAdmin  Verb = "admin"  // create, trim and delete streams
)

var verbs = []Verb{VerbRead, VerbAppend, VerbFence, VerbAdmin}

// Grant gives permissions to one bearer token.
type Grant struct {
	// Name identifies the token in logs.
	Name string `json:"name"`
	// Token is the secret that clients send. It is never logged.
	Token string `json:"token"`
	// Namespaces maps a namespace to verbs; "*" is every namespace.
	Namespaces map[string][]Verb `json:"namespaces"`
}

// Auth is the set of bearer tokens that a server accepts. It is safe for concurrent use.
type Auth struct {
	grants atomic.Pointer[[]grant]

	mu   sync.Mutex // held by Reload
	file *authFile  // nil if there is none
}

type grant struct {
	Grant
	sum     [sha256.Size]byte
	revoked chan struct{} // closed when the token is removed or loses a permission
}

// NewAuth returns an Auth of the grants. It returns an error if two have the same token, or if a token, namespace or verb
// could never match a request.
func NewAuth(grants ...Grant) (*Auth, error) {
	if len(grants) == 0 {
		return nil, errors.New("auth: no grants, so every request would be denied")
	}
	if err := checkGrants(grants); err != nil {
		return nil, err
	}
	a := &Auth{}
	a.replace(grantsOf(grants))
	return a, nil
}

func checkGrants(grants []Grant) error {
	seen := map[string]int{}
	for i, g := range grants {
		if g.Name == "" || g.Token == "" {
			return fmt.Errorf("auth: grant %d has no name or no token", i+1)
		}
		if err := g.validate(); err != nil {
			return fmt.Errorf("auth: grant %q has %w", g.Name, err)
		}
		if j, ok := seen[g.Token]; ok {
			return fmt.Errorf("auth: grants %d (%q) and %d (%q) have the same token; give each its own, or merge them",
				j+1, grants[j].Name, i+1, g.Name)
		}
		seen[g.Token] = i
	}
	return nil
}

func grantsOf(listed []Grant) (grants []grant) {
	for _, g := range listed {
		grants = append(grants, grant{g, sha256.Sum256([]byte(g.Token)), make(chan struct{})})
	}
	return grants
}

func (g Grant) validate() error {
	if strings.HasSuffix(g.Token, " ") || strings.ContainsFunc(g.Token, unicode.IsControl) {
		return errors.New("a token with a control character or a trailing space, which an HTTP header can't carry")
	}
	for namespace, list := range g.Namespaces {
		if namespace != "*" && nova.CheckName("namespace", namespace) != nil {
			return fmt.Errorf(`namespace %q; write "*" for all, or one name of 1 to 64 characters of A-Z a-z 0-9 - _`, namespace)
		}
		for _, v := range list {
			if !slices.Contains(verbs, v) {
				return fmt.Errorf("verb %q in namespace %q; verbs are read, append, fence and admin", v, namespace)
			}
		}
	}
	return nil
}

// LoadAuth reads a JSON file: {"grants":[{"name":…,"token":…,"namespaces":{"demo":["read","append"]}}]}.
// An error in the JSON names its line and column, but not the text there, which may be a token.
func LoadAuth(path string) (*Auth, error) {
	b, err := textin.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("auth: %w", err)
	}
	grants, err := parseGrants(path, b)
	if err != nil {
		return nil, err
	}
	a, err := NewAuth(grants...)
	if err == nil && isRegular(path) {
		a.file = &authFile{path: path, valid: grants, digest: sha256.Sum256(b), applied: true}
	}
	return a, err
}

func parseGrants(path string, b []byte) ([]Grant, error) {
	var file struct {
		Grants []Grant `json:"grants"`
	}
	if err := (textin.JSON{Secret: true}).Unmarshal(b, &file); err != nil {
		return nil, fmt.Errorf("auth: %s: %w", path, err)
	}
	return file.Grants, nil
}

// caller is the sender of a request. The zero value is anonymous, and has no permissions if the server has an Auth.
type caller struct {
	name  string
	grant *grant
}

// authenticate returns the caller that an Authorization header identifies.
func (a *Auth) authenticate(header string) (caller, error) {
	if a == nil {
		return caller{}, nil
	}
	scheme, token, ok := strings.Cut(header, " ")
	if !ok || !strings.EqualFold(scheme, "Bearer") || token == "" {
		return caller{}, errUnauthenticated
	}
	sum := sha256.Sum256([]byte(token))
	var found *grant
	grants := a.current()
	for i := range grants {
		if subtle.ConstantTimeCompare(sum[:], grants[i].sum[:]) == 1 {
			found = &grants[i]
		}
	}
	if found == nil {
		return caller{}, errUnauthenticated
	}
	return caller{name: found.Name, grant: found}, nil
}

// Knows reports whether an Authorization header carries the token of a grant.
func (a *Auth) Knows(header string) bool {
	_, err := a.authenticate(header)
	return a != nil && err == nil
}

// may reports whether the caller has a permission in a namespace. The namespace "" means all of them.
func (c caller) may(v Verb, namespace string) bool {
	if c.grant == nil {
		return false
	}
	for _, ns := range []string{"*", namespace} {
		if slices.Contains(c.grant.Namespaces[ns], v) {
			return true
		}
	}
	return false
}
