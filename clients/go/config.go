package tenure

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"tenure/internal/defaults"
	"tenure/internal/input"
	"tenure/internal/wire"
)

// Config says how a [Client] reaches its cluster. The zero value reads the endpoints and
// credentials from the TENURE_ environment variables.
type Config struct {
	// Endpoints are the HTTP or RPC addresses of some nodes, as host:port, or the URL of a gateway,
	// without a path. The default is the comma-separated list in TENURE_ENDPOINTS.
	Endpoints []string
	// Region is the client's region. Calls prefer the nearest endpoint in this region, which can
	// serve stored results without a round trip to the leader. The default is TENURE_REGION.
	Region string
	// ClusterID is the ID of the only cluster that the client may use. The default is the cluster
	// of the first node that the client reaches.
	ClusterID string
	// OnlyEndpoints sends every request to one of the Endpoints, never directly to the leader's own
	// address. An endpoint that starts with https:// has the same effect, because it may be a
	// gateway. For an RPC endpoint, requests go to that node's HTTP address.
	OnlyEndpoints bool
	// IgnoreEnvironment turns off all defaults from TENURE_ variables.
	IgnoreEnvironment bool

	// Credential is the secret that authenticates the client, in the form tnr_ID_SECRET.
	// CredentialFile is the path of a file that contains it, which is read again when it changes. If
	// both are set, Credential is used. If both are empty, they default to TENURE_CREDENTIAL and
	// TENURE_CREDENTIAL_FILE. The credential is sent only over TLS.
	Credential, CredentialFile string
	// CA is the certificates to trust, as PEM text or the path of a PEM file. The file is read
	// again when it changes. The default is TENURE_CA, unless TLS has RootCAs.
	CA string
	// TLS is an optional custom TLS configuration. The client uses TLS for an https:// endpoint, and
	// for a host:port endpoint if this field, a CA or a credential is set.
	TLS *tls.Config
	// DialContext opens connections, for example through a proxy. If it is nil, the client dials
	// directly. The function gets an endpoint's name unresolved, so the client cannot then skip a
	// silent address of that name.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)

	// Holder is the display name of this process. The default has the host name and the process id.
	Holder string
	// Codec serializes the results of actions. The default is [JSON].
	Codec Codec

	// Timeout limits one command, such as an acquire, including its retries. It does not count an
	// action, or queueing in the client during a burst. The time that a call may wait for another
	// holder is added, even in an outage. The default is 10 s.
	Timeout time.Duration
	// SendTimeout limits how long the client waits for a node's response before it tries another
	// node. The time that the request may wait for another holder is added. The default is 4 s.
	SendTimeout time.Duration
	// DialTimeout is the time limit for connecting to a node. The default is 1 s. A connection
	// with TLS takes three round trips, so raise it if one takes more than 300 ms.
	DialTimeout time.Duration
	// RecordWithin is how long the client keeps trying to store the result of an action or a
	// [Lease], even after the call has returned. It does not apply to [Client.Complete] or
	// [Client.CompleteAll]. The default is 5 min.
	RecordWithin time.Duration

	// Observe is an optional callback for metrics. It is called with each [Event], from many
	// goroutines, and must not block.
	Observe func(Event)
	// TraceParent returns the W3C traceparent for a call's context, or "" if there is none. A node
	// that exports traces adds its spans to that trace. For a batch of calls, the node uses the first
	// sampled trace. It is optional, and a span from tenureotel takes precedence.
	TraceParent func(context.Context) string
	// Logger receives the client's log messages. The default is [slog.Default].
	Logger *slog.Logger

	// StrictResults makes [Once], [OnceMany] and [OnceTogether] report [ErrUnencodable] if a result
	// encodes but does not decode to the same value. The client still tries to complete the record,
	// so that duplicates get [ErrNotKept]. By default the call succeeds, with a warning and an
	// [EventUnreplayable] if duplicates cannot get the result.
	//
	// Values in an interface, such as those of a map[string]any, are not compared. With a codec
	// other than [JSON], the only check is that decoding succeeds.
	StrictResults bool

	// CloseTimeout is how long [Client.Shutdown] waits in total for running [Client.Lock]
	// callbacks, and for cancelled acquires to be withdrawn. The default is 3 s. It does not limit
	// the wait for results that are still being stored.
	CloseTimeout time.Duration
}

var regionForm = regexp.MustCompile(`^[a-z0-9-]{0,63}$`)

// fill checks the values that have no environment, and gives them their defaults.
func (c *Config) fill() error {
	for _, limit := range []struct {
		name     string
		value    *time.Duration
		fallback time.Duration
	}{
		{"Timeout", &c.Timeout, defaults.Timeout},
		{"SendTimeout", &c.SendTimeout, defaults.SendTimeout},
		{"DialTimeout", &c.DialTimeout, defaults.DialTimeout},
		{"RecordWithin", &c.RecordWithin, defaults.RecordWithin},
		{"CloseTimeout", &c.CloseTimeout, defaults.CloseTimeout},
	} {
		if *limit.value = min(cmp.Or(*limit.value, limit.fallback), forever); *limit.value < time.Millisecond {
			return invalid(limit.name, "must be at least 1ms, and is %v", *limit.value)
		}
	}
	if c.Holder == "" {
		host, _ := os.Hostname()
		c.Holder = fmt.Sprintf("%.100s:%d", host, os.Getpid())
	}
	if !utf8.ValidString(c.Holder) {
		return invalid("Holder", "it is not valid Unicode")
	}
	return nil
}

func (c *Config) log() *slog.Logger { return cmp.Or(c.Logger, slog.Default()) }

func (c *Config) getenv(name string) string {
	if c.IgnoreEnvironment {
		return ""
	}
	return input.Trim(os.Getenv(name))
}

func (c *Config) settings() (s wire.Settings, err error) {
	s = wire.Settings{
		FollowsLeader: !c.OnlyEndpoints,
		ClusterID:     c.ClusterID,
		Region:        cmp.Or(c.Region, c.getenv("TENURE_REGION")),
		Dial:          c.DialContext,
		DialTimeout:   c.DialTimeout,
	}
	if !regionForm.MatchString(s.Region) {
		return s, invalid("Region", "must be 1 to 63 characters of a-z, 0-9 and -")
	}
	if s.Credential, err = c.credential(); err != nil {
		return s, err
	}
	if s.RootCAs, err = c.rootCAs(); err != nil {
		return s, err
	}
	s.TLS = c.TLS.Clone()
	endpoints := input.List(cmp.Or(strings.Join(c.Endpoints, ","), c.getenv("TENURE_ENDPOINTS")))
	if len(endpoints) == 0 {
		return s, invalid("Endpoints", "pass an address, or set TENURE_ENDPOINTS")
	}
	for _, endpoint := range endpoints {
		scheme, hostPort, err := input.Address(endpoint)
		if err != nil {
			// What is before an @ may be a password.
			return s, invalid("Endpoints", "%q %v", endpoint[strings.LastIndex(endpoint, "@")+1:], err)
		}
		if s.Credential != nil && scheme == "http" {
			return s, invalid("Endpoints", "a credential is not sent over http://: use https://")
		}
		isSecured := scheme == "https" || scheme == "" && (s.TLS != nil || s.RootCAs != nil || s.Credential != nil)
		s.Endpoints = append(s.Endpoints, wire.Address{HostPort: hostPort, TLS: isSecured})
		s.FollowsLeader = s.FollowsLeader && scheme != "https"
	}
	return s, nil
}
