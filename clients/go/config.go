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

// Config says how a [Client] reaches its cluster. The zero value takes all from the environment.
type Config struct {
	// Endpoints are the HTTP or RPC addresses of some nodes, as host:port, or the URL of a gateway.
	// The default is TENURE_ENDPOINTS, with commas.
	Endpoints []string
	// Region sends calls to the nearest endpoint of this region. It answers duplicates by itself, and
	// other commands sooner than a far leader. The default is TENURE_REGION.
	Region string
	// ClusterID is the only cluster that is talked to. The default is the first one reached.
	ClusterID string
	// OnlyEndpoints keeps the client from going to the leader directly. So does an endpoint that
	// begins with https://, because it may be a gateway.
	OnlyEndpoints bool
	// IgnoreEnvironment turns off all defaults from TENURE_ variables.
	IgnoreEnvironment bool

	// Credential has the form tnr_ID_SECRET, and CredentialFile is a file with one. If both are
	// empty, they are TENURE_CREDENTIAL and TENURE_CREDENTIAL_FILE. It is sent only over TLS. The
	// client picks up a changed file.
	Credential, CredentialFile string
	// CA is the path of a PEM file with the certificates to trust, or its text. The default is
	// TENURE_CA, unless TLS has RootCAs. The client picks up a changed file.
	CA string
	// TLS is for what CA cannot say. With TLS, a CA or a credential, the client speaks TLS.
	TLS *tls.Config
	// DialContext opens connections, for example through a proxy.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)

	// Holder is the display name of this process. The default has the host name and the process id.
	Holder string
	// Codec stores results. The default is [JSON].
	Codec Codec

	// Timeout limits a call with all its retries, not counting a wait. The default is 10 s.
	Timeout time.Duration
	// SendTimeout limits one request, before another node is asked. The default is 4 s.
	SendTimeout time.Duration
	// DialTimeout limits the making of a connection. The default is 1 s.
	DialTimeout time.Duration
	// RecordWithin is how long the client tries to record a result, also after its call has
	// returned. The default is 5 min.
	RecordWithin time.Duration

	// Observe is called with each [Event], from many goroutines. It must not block.
	Observe func(Event)
	// TraceParent returns the W3C traceparent of a call's context, or "". A node that exports
	// traces continues it. A batch continues the first sampled trace among its commands.
	TraceParent func(context.Context) string
	// Logger gets the failures that no call returns. The default is [slog.Default].
	Logger *slog.Logger

	// StrictResults returns [ErrUnencodable] to the first caller if its result cannot be read back as
	// the same value. By default that caller succeeds, with a warning and an [EventUnreplayable].
	StrictResults bool

	// CloseTimeout is how long [Client.Shutdown] waits for the functions of [Client.Lock] and for
	// withdrawals, all together. The default is 3 s.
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
	if c.DialContext == nil {
		c.DialContext = new(net.Dialer).DialContext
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
		return s, invalid("Endpoints", "give some, or set TENURE_ENDPOINTS")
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
