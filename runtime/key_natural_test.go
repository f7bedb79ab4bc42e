package runtime_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/typedfold/fold/internal/testkit"
	ft "github.com/typedfold/fold/internal/testkit/foldtest/gen/foldtest/v1/foldtestv1fold"
	naturalv1 "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1"
	nt "github.com/typedfold/fold/internal/testkit/foldtest/gen/natural/v1/naturalv1fold"
	"github.com/typedfold/fold/internal/testkit/rig"
	"github.com/typedfold/fold/runtime"
)

func TestNaturalKeysReadAsWritten(t *testing.T) {
	ctx, log := testkit.Context(t), rig.NewLog()
	hosts := []string{"-", "/2E", "a", "a.b", "a-b", "a/b", "my_app", "www.xyz-1.com", "z="} // in the order of their tokens
	for _, host := range hosts {
		if _, err := nt.NewSiteWriter(log).Put(ctx, &naturalv1.Site{Tenant: "my_app", Host: host}); err != nil {
			t.Fatal(err)
		}
		if _, err := log.Entry(ctx, "site.my_app."+host); err != nil {
			t.Error(err)
		}
		log.Set("port.-42."+host, "")
	}
	slashes, _ := proto.Marshal(&naturalv1.Site{Tenant: "my_app", Host: "c/d"})
	log.Set("site.my_app.c.d", string(slashes)) // its key under ESC
	b := runtime.NewBuilder(log, rig.OpenStore(t, rig.Backends[0], t.TempDir()), runtime.Options{Logger: rig.Quiet})
	sites, err1 := nt.RegisterSite(b)
	ports, err2 := nt.RegisterPort(b)
	f, err := b.Start(ctx)
	if err := errors.Join(err1, err2, err); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := f.WaitHydrated(ctx); err != nil {
		t.Fatal(err)
	}
	var listed []string
	for site, err := range sites.List(ctx, nt.SiteByTenant("my_app")) {
		if err != nil {
			t.Fatal(err)
		}
		for port, err := range ports.ListByHost(ctx, site.Key.Host) {
			if err != nil || port.Value.GetNumber() != -42 {
				t.Fatal(port, err)
			}
			listed = append(listed, port.Value.GetHost())
		}
	}
	if !slices.Equal(listed, hosts) || f.Status().RejectedKeys != 1 {
		t.Errorf("listed %q, with %d rejected keys", listed, f.Status().RejectedKeys)
	}
}

func TestNaturalKeysRefuseWithTheReason(t *testing.T) {
	w := nt.NewSiteWriter(rig.NewLog())
	for _, c := range []struct{ tenant, host, field, want string }{
		{"", "a", "tenant", "empty"},
		{"a.b", "a", "tenant", "a tail keeps dots"},
		{"café", "a", "tenant", `"é" at offset 3`},
		{"a", "a.*", "host", "ENCODING_ESC"},
		{"a", "", "host", "empty"},
		{"a", "a.", "host", "end with a dot"},
		{"a", "a..b", "host", "two dots"},
	} {
		_, err := w.Put(testkit.Context(t), &naturalv1.Site{Tenant: c.tenant, Host: c.host})
		if rej, ok := errors.AsType[*runtime.Rejection](err); !ok || rej.Code != runtime.KeySegment || rej.Field != c.field || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v", c, err)
		}
	}
}

func TestDottedTailNamesNaturalKeys(t *testing.T) {
	_, rej := ft.ParseDoc(runtime.RawEntry{Key: "doc.example.com", Op: runtime.OpPut, Value: []byte("\n\x0bexample.com")})
	if rej == nil || !strings.Contains(rej.Error(), "keys: KEYS_NATURAL") {
		t.Errorf("got %v", rej)
	}
}
