package wire

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
)

const advice = "give the address of a node, such as 127.0.0.1:7601"

const needsTLS = "the node needs TLS (it expects TLS: set Config.CA or TENURE_CA, or https:// in the endpoint)"

var errOtherCluster = errors.New("the node belongs to another cluster than this client: if that " +
	"is intended, as after a restart of `tenure dev`, make a new client or restart this program; " +
	"else check Endpoints and ClusterID")

// A dialError means that there was no connection, and so that no byte of a command was sent.
type dialError struct {
	error
	refusal *result // the node's answer to the question for its cluster
}

// open connects to a node, and asks on that connection for its cluster. So a token never reaches
// another cluster, and a node that hangs is noticed before anything is sent to it.
func (c *Cluster) open(ctx context.Context, to peer) (*conn, error) {
	node, began, opened := to.Address, c.monitor.now(), &conn{link: link{peer: to}}
	raw, err := c.connect(ctx, to)
	if err != nil {
		return nil, &dialError{error: err}
	}
	hello, closes, err := c.identify(raw, node)
	switch {
	case err != nil:
		if !errors.Is(err, os.ErrDeadlineExceeded) && c.route.isEndpoint(node) {
			err = c.handshake(ctx, to)
		}
	// Only the cluster that made a credential knows it well enough to deny it something.
	case hello.answer.Code == "permission_denied":
	case hello.answer.Outcome == "refused":
		raw.Close()
		return nil, &dialError{errors.New(hello.answer.Detail), &hello}
	case bytes.HasPrefix(hello.body, []byte("this port speaks only TLS")):
		err = errors.New(needsTLS)
	case hello.status == http.StatusBadRequest && !node.TLS:
		err = fmt.Errorf("it answered 400: if it expects TLS, give a CA, or https:// in the endpoint; else %s", advice)
	case hello.answer.ClusterID == "":
		err = fmt.Errorf("it answered %d, and is not a Tenure node: %s", hello.status, advice)
	case !c.route.admits(hello.answer.ClusterID, hello.answer.Incarnation):
		err = errOtherCluster
	}
	if err == nil {
		c.HasResponded.Store(true)
		c.monitor.responded(&opened.link, hello.leader, began, true)
	}
	if err != nil || closes {
		raw.Close()
	}
	if err == nil && closes {
		// A gateway without keep-alive.
		raw, err = c.connect(ctx, to)
	}
	if err == nil {
		err = raw.SetDeadline(time.Time{})
	}
	if err != nil {
		return nil, &dialError{error: err}
	}
	opened.Conn = raw
	return opened, nil
}

// connect opens a connection, whose deadline is the end of the time for a dial.
func (c *Cluster) connect(ctx context.Context, to peer) (net.Conn, error) {
	began := time.Now()
	brief, cancel := context.WithDeadline(ctx, began.Add(c.DialTimeout))
	defer cancel()
	dial := c.Dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := dial(brief, "tcp", to.target())
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(began.Add(c.DialTimeout))
	if !to.TLS {
		return conn, nil
	}
	config := cmp.Or(c.TLS.Clone(), &tls.Config{})
	config.RootCAs = cmp.Or(c.RootCAs.Reload(), config.RootCAs)
	host, _, _ := net.SplitHostPort(to.HostPort)
	config.ServerName, config.NextProtos = cmp.Or(config.ServerName, host), nil
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		conn.Close()
		switch {
		case errors.As(err, new(*tls.CertificateVerificationError)):
			err = fmt.Errorf("its certificate is not accepted: %w", err)
		case errors.As(err, new(tls.RecordHeaderError)):
			err = errors.New("it does not speak TLS: give http:// in the endpoint, and no CA or credential")
		}
		return nil, err
	}
	return secured, nil
}

func (c *Cluster) identify(conn net.Conn, node Address) (hello result, closes bool, err error) {
	request := c.newRequest(context.Background(), node, "/v1/cluster", nil)
	if err := request.Write(conn); err != nil {
		return result{}, false, err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return result{}, false, err
	}
	hello, err = c.read(node, response)
	hello.parse()
	return hello, response.Close, err
}

// handshake takes an endpoint that speaks no HTTP for an RPC port, whose handshake names the HTTP address
// of its node. It returns what it has found out, as the reason why this dial has failed.
func (c *Cluster) handshake(ctx context.Context, to peer) error {
	conn, err := c.connect(ctx, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	// No frame follows the handshake, so any version of the protocol will do.
	hello := map[string]any{
		"protocols":  map[string]any{"min": 3, "max": 65535},
		"build":      map[string]any{"build": "go", "min": 1, "max": 65535},
		"role":       "client",
		"cluster_id": nil,
		"credential": nil,
	}
	if credential := c.Credential.Reload(); credential != "" {
		hello["credential"] = credential
	}
	frame, _ := json.Marshal(hello)
	head := binary.LittleEndian.AppendUint32([]byte("tenure\r\n"), uint32(len(frame)))
	if _, err := conn.Write(append(head, frame...)); err != nil {
		return err
	}

	length := make([]byte, 4)
	if _, err := io.ReadFull(conn, length); err != nil {
		return fmt.Errorf("it closes connections without responding: either %s, or it is not a Tenure node: %s", needsTLS, advice)
	}
	if bytes.HasPrefix(length, []byte{0x15, 0x03}) {
		return errors.New(needsTLS)
	}
	var answer map[string]struct{ HTTP, Reason string }
	if json.NewDecoder(io.LimitReader(conn, 4096)).Decode(&answer) != nil {
		return errors.New("it is not a Tenure node: " + advice)
	}
	for verdict, body := range answer {
		if strings.Contains(body.Reason, "speaks only TLS") {
			return errors.New(needsTLS)
		}
		if verdict != "accepted" {
			return errors.New("the node refused the handshake: " + cmp.Or(body.Reason, verdict))
		}
	}
	behind, ok := named(to.Address, answer["accepted"].HTTP)
	if !ok {
		return errors.New("this RPC port does not tell the node's HTTP address: give that")
	}
	c.route.introduce(to.Address, behind)
	return errors.New("it is an RPC port")
}
