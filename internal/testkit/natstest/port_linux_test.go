package natstest

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestStoppedServerKeepsItsPort(t *testing.T) {
	s := New(t)
	s.Stop()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(fd)
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: s.port}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("bind: %v, want that the port is in use", err)
	}
	if _, err := net.DialTimeout("tcp", s.Addr(), processTimeout); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial: %v, want a refusal", err)
	}
	if err := s.Restart(); err != nil {
		t.Error(err)
	}
}
