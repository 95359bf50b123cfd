// Package dev starts `tenure dev` for tests and benchmarks.
package dev

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// A Node is a node of a [Cluster].
type Node struct {
	ID, PID   int
	HTTP, RPC string
}

// A Cluster is a running `tenure dev`. It ends with this process at the latest.
type Cluster struct {
	Nodes []Node
	// Leader is the ID of the first leader.
	Leader int
	// With --secure: the paths of the CA and of the admin's credential.
	CA             string `json:"ca"`
	CredentialFile string `json:"credential_file"`

	process *exec.Cmd
}

// StartInMemory runs `tenure dev --test`, and waits for a leader. An empty binary is TENURE_BIN, or
// the tenure on the PATH.
func StartInMemory(binary string, nodes int) (*Cluster, error) {
	return start(command(binary, "--test", "--exit-with-parent", "--base-port=0", fmt.Sprint("--nodes=", nodes)))
}

func command(binary string, flags ...string) *exec.Cmd {
	return exec.Command(cmp.Or(binary, os.Getenv("TENURE_BIN"), "tenure"), append([]string{"dev", "--output=json"}, flags...)...)
}

func start(process *exec.Cmd) (*Cluster, error) {
	c, binary := &Cluster{process: process}, process.Args[0]
	var log bytes.Buffer
	c.process.Stderr = &log
	// --exit-with-parent waits for the end of its input.
	_, inErr := c.process.StdinPipe()
	stdout, outErr := c.process.StdoutPipe()
	if err := errors.Join(inErr, outErr, c.process.Start()); err != nil {
		return nil, fmt.Errorf("%s did not start: put tenure on the PATH, or set TENURE_BIN: %w", binary, err)
	}
	line, _ := bufio.NewReader(stdout).ReadBytes('\n')
	if json.Unmarshal(line, c) != nil || len(c.Nodes) == 0 {
		c.Stop()
		return nil, fmt.Errorf("%s did not start a cluster: %s%s", binary, line, &log)
	}
	return c, nil
}

// Endpoints returns the HTTP addresses of the nodes.
func (c *Cluster) Endpoints() (all []string) {
	for _, node := range c.Nodes {
		all = append(all, node.HTTP)
	}
	return all
}

// Stop ends the cluster, and waits for that.
func (c *Cluster) Stop() {
	c.process.Process.Signal(os.Interrupt)
	c.process.Wait()
}
