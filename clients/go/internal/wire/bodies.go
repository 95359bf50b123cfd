package wire

import (
	"encoding/json"
	"net/url"
	"strings"
)

// Never is the ttl_until_ms of a record in a manual scope.
const Never = 1<<53 - 1

// A Name names a record.
type Name struct {
	Scope string `json:"scope"`
	Key   string `json:"key"`
}

// A Payload is a stored result.
type Payload struct {
	Type       string            `json:"type,omitempty"`
	Body       []byte            `json:"body"`
	Attributes map[string]string `json:"attributes,omitempty"`
}

// A Command is the body of any request. A pointer tells zero, which the node judges, from absent.
type Command struct {
	*Name
	Names       []Name   `json:"names,omitzero"`
	Token       *uint64  `json:"token,omitempty"`
	Attempt     *string  `json:"attempt,omitempty"`
	Holder      string   `json:"holder,omitempty"`
	Fingerprint *string  `json:"fingerprint,omitempty"`
	LeaseMs     *int64   `json:"lease_ms,omitempty"`
	TTLMs       *int64   `json:"ttl_ms,omitempty"`
	WaitMs      int64    `json:"wait_ms,omitempty"`
	TimeoutMs   *int64   `json:"timeout_ms,omitempty"`
	NotAfterMs  int64    `json:"not_after_ms,omitempty"`
	Limit       *int     `json:"limit,omitempty"`
	Payload     *Payload `json:"payload,omitempty"`
}

// size is about the length of the command's JSON.
func (c *Command) size() int {
	size := 256
	if c.Name != nil {
		size += len(c.Scope) + len(c.Key)
	}
	if c.Payload != nil {
		size += len(c.Payload.Type) + len(c.Payload.Body)*4/3
		for name, value := range c.Payload.Attributes {
			size += len(name) + len(value)
		}
	}
	return size
}

// An Answer is the body of any response: an outcome, a record, or a problem.
type Answer struct {
	Outcome string `json:"outcome"`
	At      *struct {
		Slot  *int   `json:"slot"`
		Via   string `json:"via"`
		NowMs int64  `json:"now_ms"`
	} `json:"at"`

	State        string       `json:"state"`
	Token        uint64       `json:"token"`
	Holder       string       `json:"holder"`
	Fingerprint  string       `json:"fingerprint"`
	AcquiredMs   int64        `json:"acquired_ms"`
	LeaseUntilMs int64        `json:"lease_until_ms"`
	LeaseLeftMs  int64        `json:"lease_left_ms"`
	TTLUntilMs   int64        `json:"ttl_until_ms"`
	CompletedMs  int64        `json:"completed_ms"`
	ExpiresMs    int64        `json:"expires_ms"`
	Slot         int          `json:"slot"`
	Key          string       `json:"key"`
	Resumed      bool         `json:"resumed"`
	Manual       bool         `json:"manual"`
	TookOver     Predecessors `json:"took_over"`
	Payload      *Payload     `json:"payload"`
	Deleted      int          `json:"deleted"`
	More         bool         `json:"more"`
	NotKept      *struct {
		Size  int `json:"size"`
		Limit int `json:"limit"`
	} `json:"not_kept"`

	Code               string `json:"code"`
	Cause              string `json:"cause"`
	Detail             string `json:"detail"`
	Field              string `json:"field"`
	Verb               string `json:"verb"`
	Position           int    `json:"position"`
	RetryAfterMs       int64  `json:"retry_after_ms"`
	Expired            bool   `json:"expired"`
	FingerprintDiffers bool   `json:"fingerprint_differs"`
	Stored             string `json:"stored"`
	Received           string `json:"received"`
	Reason             string `json:"reason"`
	CurrentToken       uint64 `json:"current_token"`
	Limit              int    `json:"limit"`
	Size               int    `json:"size"`

	ClusterID   string `json:"cluster_id"`
	Incarnation string `json:"incarnation"`
}

// A Predecessor is the holder from which a record was taken over.
type Predecessor struct {
	Token      uint64 `json:"token"`
	Holder     string `json:"holder"`
	AcquiredMs int64  `json:"acquired_ms"`
}

// Predecessors has one entry for each record of a grant, or none. A nil entry is a free record.
type Predecessors []*Predecessor

// UnmarshalJSON reads the list of acquire_all, or the single value of acquire.
func (p *Predecessors) UnmarshalJSON(text []byte) error {
	switch text[0] {
	case 'n':
		return nil
	case '[':
		return json.Unmarshal(text, (*[]*Predecessor)(p))
	}
	*p = make(Predecessors, 1)
	return json.Unmarshal(text, &(*p)[0])
}

type batchAnswer struct {
	Results []struct {
		Status int    `json:"status"`
		Body   Answer `json:"body"`
	} `json:"results"`
}

// RecordPath returns the path for [OpGet].
func RecordPath(name Name, isStale bool) string {
	// A gateway would take dots for a folder.
	segment := func(text string) string { return strings.ReplaceAll(url.PathEscape(text), ".", "%2E") }
	path := "/v1/scopes/" + segment(name.Scope) + "/keys/" + segment(name.Key)
	if isStale {
		path += "?consistency=stale"
	}
	return path
}
