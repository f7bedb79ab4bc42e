package natsdial

import (
	"io"
	"net"
	"reflect"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/typedfold/fold/internal/testkit"
)

// connWithout returns a pointer to a struct with the private fields of a nats.Conn, of which one is renamed.
func connWithout(renamed string) reflect.Value {
	type fields map[string]any
	pointerTo := func(all fields) reflect.Value {
		var list []reflect.StructField
		for name, pointer := range all {
			if name == renamed {
				name += "2"
			}
			list = append(list, reflect.StructField{Name: name, PkgPath: "nats", Type: reflect.TypeOf(pointer).Elem()})
		}
		return reflect.New(reflect.StructOf(list))
	}
	parts := map[string]reflect.Value{
		"br": pointerTo(fields{"r": new(io.Reader), "buf": new([]byte), "off": new(int), "n": new(int)}),
		"bw": pointerTo(fields{"conn": new(net.Conn)}),
		"ps": pointerTo(fields{"state": new(int)}),
	}

	top := fields{}
	for name, part := range parts {
		top[name] = reflect.New(part.Type()).Interface()
	}
	conn := pointerTo(top)
	for _, name := range []string{"br", "bw"} { // the parser does not exist yet
		if f := field(conn, name); f.IsValid() {
			reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem().Set(parts[name])
		}
	}
	return conn
}

func TestEachMissingFieldOfAConnectionIsNoticed(t *testing.T) {
	if _, found := privateFieldsOf(connWithout("")); !found {
		t.Error("a connection that has all fields is refused")
	}
	for _, name := range []string{"br", "r", "buf", "off", "n", "bw", "conn", "ps", "state"} {
		if _, found := privateFieldsOf(connWithout(name)); found {
			t.Errorf("a connection without the field %s is accepted", name)
		}
	}
}

func TestAMissingCertificateNameIsReported(t *testing.T) {
	if tlsNameOf(new(nats.Server)) == nil {
		t.Errorf("nats.go %s lacks the field Server.tlsName", nats.Version)
	}

	reported := make(chan error, 1)
	nc := new(nats.Conn)
	nc.SetErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { reported <- err })
	checkCertificateName(nc, new(struct{}))
	select {
	case err := <-reported:
		if err != errNoCertificateName {
			t.Errorf("got the warning %v, want %v", err, errNoCertificateName)
		}
	case <-testkit.Context(t).Done():
		t.Error("got no warning")
	}
}
