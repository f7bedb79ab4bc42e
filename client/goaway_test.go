package client_test

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/typedfold/fold/client"
	"github.com/typedfold/fold/internal/testkit"
)

// goAway reads an HTTP/2 request, and answers with a GOAWAY that names the last stream that it has taken.
func goAway(conn net.Conn, lastStream uint32) error {
	const typeData, typeSettings, typeGoAway = 0, 4, 7
	if _, err := io.CopyN(io.Discard, conn, int64(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))); err != nil {
		return err
	}
	if _, err := conn.Write([]byte{0, 0, 0, typeSettings, 0, 0, 0, 0, 0}); err != nil {
		return err
	}
	for head := [9]byte{3: typeSettings}; head[3] != typeData; {
		if _, err := io.ReadFull(conn, head[:]); err != nil {
			return err
		}
		if _, err := io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint32(head[:])>>8)); err != nil {
			return err
		}
	}
	frame := binary.BigEndian.AppendUint32([]byte{0, 0, 8, typeGoAway, 0, 0, 0, 0, 0}, lastStream)
	if _, err := conn.Write(append(frame, 0, 0, 0, 0)); err != nil {
		return err
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, conn) // until the client closes or resets the connection
	return nil
}

func TestAnAppendThatCrossesAGoAwayIsNotWritten(t *testing.T) {
	t.Parallel()
	for lastStream, wantUnknown := range map[uint32]bool{0: false, 1: true} {
		listener := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))
		defer listener.Close()
		served := make(chan error, 1)
		go func() {
			conn, err := listener.Accept()
			if err == nil {
				defer conn.Close()
				err = goAway(conn, lastStream)
			}
			served <- err
		}()
		c := testkit.Value(client.New("http://" + listener.Addr().String()))
		_, err := c.Append(testkit.Context(t), "nova://demo/events", client.Bodies([]byte("a"))...)
		unknown, notWritten := errors.Is(err, client.ErrOutcomeUnknown), errors.Is(err, client.ErrUnavailable)
		if unknown != wantUnknown || notWritten == wantUnknown {
			t.Errorf("the server has taken %d requests, and the append says: %v", lastStream, err)
		}
		if err := testkit.Receive(t, "the server ends", served); err != nil {
			t.Fatal(err)
		}
	}
}
