package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/typedfold/fold/internal/cli"
	"github.com/typedfold/fold/internal/nats/natsdial"
	"github.com/typedfold/fold/internal/nats/natsperm"
	"github.com/typedfold/fold/internal/testkit"
	"github.com/typedfold/fold/internal/testkit/natstest"
	"github.com/typedfold/fold/runtime/natskv"
)

// jwtAccount is an account on a server in operator mode with default limits.
type jwtAccount struct {
	*testing.T
	url, id string
	signer  nkeys.KeyPair
}

func newJWTAccount(t *testing.T) *jwtAccount {
	a := &jwtAccount{T: t}
	operator, operatorID := a.key(nkeys.PrefixByteOperator)
	_, systemID := a.key(nkeys.PrefixByteAccount)
	_, a.id = a.key(nkeys.PrefixByteAccount)
	signer, signerID := a.key(nkeys.PrefixByteAccount)
	a.signer = signer
	account := jwt.NewAccountClaims(a.id)
	account.SigningKeys.Add(signerID)
	account.Limits.JetStreamLimits = jwt.JetStreamLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}
	resolver, trusted := &server.MemAccResolver{}, jwt.NewOperatorClaims(operatorID)
	a.sign(trusted, operator)
	testkit.Must(t, resolver.Store(a.id, a.sign(account, operator)))
	testkit.Must(t, resolver.Store(systemID, a.sign(jwt.NewAccountClaims(systemID), operator)))
	a.url = natstest.New(t, natstest.Options{Tune: func(o *server.Options) {
		o.TrustedOperators, o.AccountResolver, o.SystemAccount = []*jwt.OperatorClaims{trusted}, resolver, systemID
		o.AuthTimeout = 60
		o.MaxConnectLine = server.MAX_CONTROL_LINE_SIZE // as before 2.15.4
	}}).URL()
	return a
}

func (a *jwtAccount) key(kind nkeys.PrefixByte) (nkeys.KeyPair, string) {
	pair, err := nkeys.CreatePair(kind)
	testkit.Must(a.T, err)
	id, err := pair.PublicKey()
	testkit.Must(a.T, err)
	return pair, id
}

func (a *jwtAccount) sign(c jwt.Claims, by nkeys.KeyPair) string {
	token, err := c.Encode(by)
	testkit.Must(a.T, err)
	return token
}

// user returns the options of a new user. Its login has all that LoginBytes leaves room for.
func (a *jwtAccount) user(allow natsperm.Permissions) natskv.ConnectOptions {
	pair, id := a.key(nkeys.PrefixByteUser)
	c := jwt.NewUserClaims(id)
	c.Name, c.IssuerAccount, c.Expires = strings.Repeat("n", 32), a.id, time.Now().Add(24*time.Hour).Unix()
	c.Pub.Allow, c.Sub.Allow = allow.Publish, allow.Subscribe
	seed, err := pair.Seed()
	testkit.Must(a.T, err)
	creds, err := jwt.FormatUserConfig(a.sign(c, a.signer), seed)
	testkit.Must(a.T, err)
	return natskv.ConnectOptions{URL: a.url, Name: c.Name, Creds: base64.StdEncoding.EncodeToString(creds)}
}

func (a *jwtAccount) env(allow natsperm.Permissions) map[string]string {
	return map[string]string{"NATS_URL": a.url, "NATS_CREDS_BASE64": a.user(allow).Creds}
}

func (a *jwtAccount) logIn(allow natsperm.Permissions) error {
	conn, err := natskv.Connect(testkit.Context(a.T), a.user(allow))
	if err == nil {
		_ = conn.Shutdown(testkit.Context(a.T)) // only the login matters
	}
	return err
}

func permissionsAndWarning(t *testing.T, flags string) (allow natsperm.Permissions, warning string) {
	r := run(t, nil, strings.Fields("permissions --json "+flags)...)
	if err := json.Unmarshal([]byte(r.out), &allow); err != nil || r.code != cli.ExitOK {
		t.Fatalf("%s: code %d, %v: %s", flags, r.code, err, r.out)
	}
	return allow, r.err
}

func TestPermissionsOfTheManualLogIn(t *testing.T) {
	t.Parallel()
	const admin = "--bucket edge,tunnels,policy --role owner,operator"
	pages, err := filepath.Glob("../../docs/*/*.md")
	testkit.Must(t, err)
	command := regexp.MustCompile(`fold permissions (--bucket [a-z,]+(?: --[a-z-]+ [\w,.-]+)+)`)
	var users []string
	for _, page := range pages {
		text, err := os.ReadFile(page)
		testkit.Must(t, err)
		for _, match := range command.FindAllStringSubmatch(string(text), -1) {
			users = append(users, match[1])
		}
	}
	if len(users) < 3 {
		t.Fatalf("the manual's users are %q", users)
	}
	users = append(users, admin)
	for _, role := range natsperm.Roles() {
		users = append(users, "--bucket edge --domain hub --role writer,node,"+string(role))
	}
	a := newJWTAccount(t)
	for _, flags := range users {
		allow, warning := permissionsAndWarning(t, flags)
		if err := a.logIn(allow); err != nil || strings.Contains(warning, "max_control_line") {
			t.Errorf("%s: %v %s", flags, err, warning)
		}
	}
	allow, warning := permissionsAndWarning(t, admin)
	holdsAll(t, warning, "leave out what nodes need", "make one user with --bucket edge,tunnels")
	succeeds(t, a.env(allow), "bucket", "create", "edge", "--max-bytes", "4MB")
	succeeds(t, a.env(allow), "bucket", "check", "edge")
}

func TestPermissionsKnowWhatFitsInALogin(t *testing.T) {
	t.Parallel()
	a, allow := newJWTAccount(t), natsperm.Permissions{Publish: []string{"a.>", "b"}, Subscribe: []string{"_INBOX.>"}}
	for allow.LoginBytes() < natsperm.MaxLoginBytes-1 {
		allow.Publish[1] += "b"
	}
	testkit.Must(t, a.logIn(allow))
	allow.Publish[1] += strings.Repeat("b", 20)
	holdsAll(t, fmt.Sprint(a.logIn(allow)), "max_control_line")
}

func TestPermissionsThatDoNotFitAreNamed(t *testing.T) {
	t.Parallel()
	a := newJWTAccount(t)
	allow, warning := permissionsAndWarning(t, "--bucket edge,tunnels,policy,certs --role owner,operator")
	holdsAll(t, warning, "max_control_line", "4096", "--bucket edge,tunnels,policy and one with --bucket certs")
	_, warning = permissionsAndWarning(t, "--role owner,operator --bucket "+strings.Repeat("b", 100))
	holdsAll(t, warning, "fewer roles")

	const cause = "JWT lists too many permissions"
	holdsAll(t, run(t, a.env(allow), "token", "edge").err, cause)

	o, named := a.user(allow), make(chan struct{}, 1)
	o.Background = true
	o.Extra = []nats.Option{nats.ReconnectErrHandler(func(nc *nats.Conn, _ error) {
		if strings.Contains(fmt.Sprint(natsdial.Failure(nc)), cause) && len(named) == 0 {
			named <- struct{}{}
		}
	})}
	conn, err := natskv.Connect(testkit.Context(t), o)
	testkit.Must(t, err)
	select {
	case <-named:
	case <-testkit.Context(t).Done():
		t.Error("a connection in the background does not name the cause")
	}
	testkit.Must(t, conn.Shutdown(testkit.Context(t)))
}

// requestsTo returns what a client can ask of a stream. A consumer or a key has the name of an allowed stream.
func requestsTo(stream string) (all []string) {
	for verb := range strings.FieldsSeq(`STREAM.CREATE STREAM.UPDATE STREAM.INFO STREAM.DELETE STREAM.PURGE STREAM.SNAPSHOT STREAM.RESTORE
		STREAM.MSG.GET STREAM.MSG.DELETE STREAM.PEER.REMOVE STREAM.LEADER.STEPDOWN DIRECT.GET CONSUMER.CREATE CONSUMER.LIST`) {
		all = append(all, verb+"."+stream)
	}
	for verb := range strings.FieldsSeq("CREATE DURABLE.CREATE INFO DELETE PAUSE MSG.NEXT LEADER.STEPDOWN") {
		all = append(all, "CONSUMER."+verb+"."+stream+".KV_edge")
	}
	return append(all, "CONSUMER.CREATE."+stream+".KV_edge.a.b", "DIRECT.GET."+stream+".KV_edge")
}

func TestPermissionsGainNothingThatMattersByWildcards(t *testing.T) {
	allows := func(p natsperm.Permissions, subject string) bool {
		return slices.ContainsFunc(p.Publish, func(entry string) bool { return server.SubjectsCollide(entry, subject) })
	}
	for _, role := range natsperm.Roles() {
		u := natsperm.User{Buckets: []string{"edge"}, Roles: []natsperm.Role{role}, Domain: "hub", InboxPrefix: "_INBOX"}
		exact, err := u.Permissions()
		testkit.Must(t, err)
		short, err := u.ShortPermissions()
		testkit.Must(t, err)
		compare := func(subject string, mayGain bool) {
			if had, has := allows(exact, subject), allows(short, subject); had != has && (had || !mayGain) {
				t.Errorf("%s, %s: the exact list gives %v, the short one %v", role, subject, had, has)
			}
		}
		for _, subject := range exact.Publish {
			compare(subject, false)
		}
		for _, stream := range append(streamsOf("edge"), "KV_other") {
			owns, consumes := allows(exact, "$JS.API.STREAM.DELETE."+stream), allows(exact, "$JS.API.CONSUMER.DELETE."+stream+".c")
			for _, request := range requestsTo(stream) {
				mayGain := owns || consumes && !strings.HasPrefix(request, "STREAM.")
				compare("$JS.API."+request, mayGain)
				compare("$JS.hub.API."+request, mayGain)
			}
			keys := "$KV." + strings.TrimPrefix(stream, "KV_") + ".>"
			compare(keys, false)
			compare("$JS.hub.API."+keys, false)
		}
	}
}
