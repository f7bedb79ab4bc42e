package following

import (
	"context"
	"testing"
	"unsafe"

	"github.com/typedfold/fold"
	domainsv1 "github.com/typedfold/fold/examples/routes/gen/domains/v1"
	"github.com/typedfold/fold/examples/routes/gen/domains/v1/domainsv1fold"
	"github.com/typedfold/fold/foldtest"
	"github.com/typedfold/fold/internal/testkit"
)

// The fields of a message may share one allocation. So a key must not point into a row that has secrets.
func TestNoKeyKeepsASecretAlive(t *testing.T) {
	checked := map[string]bool{}
	check := func(from string, key domainsv1fold.CertKey, row *domainsv1.Cert) {
		checked[from] = true
		if key.Host != row.GetHost() || unsafe.StringData(key.Host) == unsafe.StringData(row.GetHost()) {
			t.Errorf("the key %q from %s is no copy of the field %q", key.Host, from, row.GetHost())
		}
	}
	follow := fold.Follow(func(_ context.Context, c fold.Changes) error {
		for _, e := range fold.Events(c, domainsv1fold.CertDesc) {
			check("Follow", e.Key, e.New)
		}
		return nil
	}, domainsv1fold.CertDesc)
	p := foldtest.Start(t, domainsv1fold.Certs, fold.Resident(domainsv1fold.CertDesc), follow)
	testkit.Value(p.Tables.Cert.Put(t.Context(), &domainsv1.Cert{Host: "example.com", KeyPem: []byte("secret")}))
	clear(checked)
	certs := p.Restart().Tables.Cert
	for key, row := range certs.PeekAll(domainsv1fold.CertAll()) {
		check("PeekAll", key, row)
	}
	for row, err := range certs.List(t.Context(), domainsv1fold.CertAll()) {
		testkit.Must(t, err)
		check("List", row.Key, row.Value)
	}
	if len(checked) != 3 {
		t.Errorf("keys have come from %v", checked)
	}
}
