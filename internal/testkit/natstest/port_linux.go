package natstest

import (
	"errors"
	"os"
	"syscall"
)

// reservePort returns a loopback port that the kernel gives to no other test until release is called, even while the
// server on it is stopped. It binds a socket that never listens. SO_REUSEADDR lets the server bind the same port.
func reservePort() (port int, release func(), err error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, nil, err
	}
	socket := os.NewFile(uintptr(fd), "reserved port")
	release = func() { _ = socket.Close() }
	reuseErr := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	bindErr := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	addr, err := syscall.Getsockname(fd)
	if err := errors.Join(bindErr, reuseErr, err); err != nil {
		release()
		return 0, nil, err
	}
	return addr.(*syscall.SockaddrInet4).Port, release, nil
}
