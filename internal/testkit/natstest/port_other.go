//go:build !linux

package natstest

import "net"

// reservePort returns a loopback port that was just free. Only on Linux does it stay reserved.
func reservePort() (port int, release func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, nil, err
	}
	return l.Addr().(*net.TCPAddr).Port, func() {}, l.Close()
}
