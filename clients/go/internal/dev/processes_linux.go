package dev

import (
	"math/rand/v2"
	"net"
	"strconv"
	"syscall"
)

// StartProcesses starts nodes that are processes of their own, with their data on disk.
func StartProcesses(nodes int, flags ...string) (*Cluster, error) {
	return StartProcessesOf("", nodes, flags...)
}

// StartProcessesOf is [StartProcesses] for another binary than TENURE_BIN.
func StartProcessesOf(binary string, nodes int, flags ...string) (*Cluster, error) {
	for {
		// Below the range from which the system takes the ports of connections.
		base, isFree := 22000+rand.N(8000), true
		for id := 1; id <= nodes; id++ {
			isFree = isFree && canListen(base+id) && canListen(base+100+id)
		}
		if isFree {
			process := command(binary, append([]string{"--nodes", strconv.Itoa(nodes), "--base-port", strconv.Itoa(base)}, flags...)...)
			process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT}
			return start(process)
		}
	}
}

func canListen(port int) bool {
	listener, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
	return err == nil && listener.Close() == nil
}
