package rig

import (
	"fmt"
	"net"
	"strings"
)

// FreeAddresses returns n addresses on the loopback that were free a moment ago. Check that a child has got its own.
func FreeAddresses(n int) (addresses []string) {
	for range n {
		l := Must(net.Listen("tcp", "127.0.0.1:0"))
		defer l.Close()
		addresses = append(addresses, l.Addr().String())
	}
	return addresses
}

// StartNATSCluster starts n servers, whose names are their indexes. One server is no cluster.
// It does not wait for their election.
func StartNATSCluster(n int, settings ...string) (servers []Server) {
	if n == 1 {
		return []Server{StartNATS(TempDir(), settings...)}
	}
	const form = "server_name: \"%d\"\ncluster {\nname: bench\nno_advertise: true\nlisten: %q\nroutes: [%s]\n}\n"
	addresses := FreeAddresses(n)
	routes := `"nats://` + strings.Join(addresses, `", "nats://`) + `"`
	for i, address := range addresses {
		s := startNATS(fmt.Sprintf(form, i, address, routes), TempDir(), settings...)
		s.AwaitLog("Listening for route connections on " + address)
		servers = append(servers, s)
	}
	return servers
}
