package streamchaos

import (
	"bufio"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/typedfold/fold/internal/testkit"
)

// far is an echo server, and clients that reach it through a proxy.
type far struct {
	t *testing.T
	p *proxy
	// got returns the lines that the server has received.
	got chan string
}

func newFar(t *testing.T, change ...swap) *far {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	f := &far{t: t, got: make(chan string, 100)}
	if f.p, err = newProxy(change...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.p.Close)
	f.p.point(l.Addr().String())
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = c.Close() }()
				for r := bufio.NewReader(c); ; {
					text, err := r.ReadString('\n')
					if err != nil {
						return
					}
					f.got <- text
					_, _ = c.Write([]byte(text))
				}
			}()
		}
	}()
	return f
}

func (f *far) dial() (net.Conn, *bufio.Reader) {
	f.t.Helper()
	c, err := net.Dial("tcp", f.p.Addr())
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		f.t.Fatal(err)
	}
	return c, bufio.NewReader(c)
}

func (f *far) send(c net.Conn, text string) {
	f.t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		f.t.Fatal(err)
	}
}

func (f *far) answers(r *bufio.Reader, want string) {
	f.t.Helper()
	if got, err := r.ReadString('\n'); err != nil || got != want {
		f.t.Fatalf("%q, %v, not %q", got, err, want)
	}
}

func (f *far) heard(want string) {
	f.t.Helper()
	if got := testkit.Receive(f.t, "the server gets "+want, f.got); got != want {
		f.t.Fatalf("the server got %q, not %q", got, want)
	}
}

func TestHeldBytesComeLater(t *testing.T) {
	f := newFar(t)
	c, r := f.dial()
	f.send(c, "a\n")
	f.heard("a\n")
	f.answers(r, "a\n")
	releaseFirst, releaseSecond := f.p.HoldUploads(), f.p.HoldUploads()
	f.send(c, "b\n")
	releaseFirst() // another one holds it still
	other, _ := f.dial()
	f.send(other, "c\n")
	select {
	case got := <-f.got:
		t.Fatalf("%q came through", got)
	default:
	}
	_ = c.Close() // what it has sent comes all the same
	_ = other.Close()
	releaseSecond()
	got := []string{testkit.Receive(t, "the first line", f.got), testkit.Receive(t, "the second line", f.got)}
	if all := strings.Join(got, ""); all != "b\nc\n" && all != "c\nb\n" {
		t.Errorf("%q came late", got)
	}
}

func TestHeldAnswersAreLostWithTheConnection(t *testing.T) {
	f := newFar(t)
	c, r := f.dial()
	release := f.p.HoldDownloads()
	f.send(c, "a\n")
	f.heard("a\n")
	f.p.cut()
	if got, err := r.ReadString('\n'); err == nil {
		t.Errorf("%q came through", got)
	}
	release()
	f.p.refuse()
	_, refused := f.dial()
	if _, err := refused.ReadString('\n'); err == nil {
		t.Error("a connection was taken")
	}
	f.p.admit()
	c, r = f.dial()
	f.send(c, "b\n")
	f.answers(r, "b\n")
}

// TestSwap: a text is replaced however it is split across reads.
func TestSwap(t *testing.T) {
	f := newFar(t, swap{[]byte("Nats-Last:"), []byte("Gone-Last:")}, swap{[]byte("Nats-Subject"), []byte("Gone-Subject")})
	c, r := f.dial()
	const text, want = "Nats-Last: 1, Nats-Lasting, Nats-Subject-Nats-Subject Na\n", "Gone-Last: 1, Nats-Lasting, Gone-Subject-Gone-Subject Na\n"
	f.send(c, text)
	f.answers(r, want)
	for _, part := range strings.SplitAfter(text, "") {
		f.send(c, part)
	}
	f.answers(r, want)
}
