package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

// A call is one request, with its response if the cluster has decided it.
type call struct {
	name, key      string
	request        request
	response       *response // nil if the outcome is unknown
	started, ended int64
}

type request struct {
	Attempt string `json:"attempt"`
	// The holder of an acquire, or the result of a complete.
	Mark    string `json:"mark"`
	Token   int64  `json:"token"`
	LeaseMs int64  `json:"lease_ms"`
	TTLMs   int64  `json:"ttl_ms"`
}

// A response has the fields of docs/reference/http.md that the model reads. The log index is not one.
type response struct {
	Outcome      string `json:"outcome"`
	Code         string `json:"code"`
	State        string `json:"state"`
	Reason       string `json:"reason"`
	Resumed      bool   `json:"resumed"`
	Token        int64  `json:"token"`
	CurrentToken int64  `json:"current_token"`
	Holder       string `json:"holder"`
	LeaseUntilMs int64  `json:"lease_until_ms"`
	TTLUntilMs   int64  `json:"ttl_until_ms"`
	ExpiresMs    int64  `json:"expires_ms"`
	TookOver     *struct {
		Token  int64  `json:"token"`
		Holder string `json:"holder"`
	} `json:"took_over"`
	Payload struct {
		Body []byte `json:"body"`
	} `json:"payload"`
	At struct {
		NowMs int64  `json:"now_ms"`
		Via   string `json:"via"`
	} `json:"at"`
}

// line is the start or the end of a call. A process has at most one call in flight.
type line struct {
	Type    string    `json:"type"`
	Process int64     `json:"process"`
	Name    string    `json:"f"`
	Key     string    `json:"key"`
	Time    int64     `json:"t"`
	Request request   `json:"request"`
	Answer  *response `json:"answer"`
}

var (
	commands = []string{"acquire", "complete", "release", "abandon", "extend"}
	reads    = []string{"get", "wait", "list"}
)

// history has the calls that the model checks, by key.
type history map[string][]call

// add omits listings, which may be stale, and reads without a response.
func (h history) add(c call) {
	// A follower replays from an older state, at an older time. It may also have forwarded an acquire.
	if c.response != nil && c.response.At.Via == "local" {
		c.response = nil
	}
	if c.name != "list" && (c.response != nil || slices.Contains(commands, c.name)) {
		h[c.key] = append(h[c.key], c)
	}
}

// readHistory reads a history.jsonl. A call without an end has an unknown outcome.
func readHistory(from io.Reader) (history, error) {
	calls, open := history{}, map[int64]call{}
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 16<<20)
	for number := 1; lines.Scan(); number++ {
		if err := calls.readLine(lines.Bytes(), open); err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
	}
	for _, process := range slices.Sorted(maps.Keys(open)) {
		calls.add(open[process])
	}
	return calls, lines.Err()
}

func (h history) readLine(text []byte, open map[int64]call) error {
	var l line
	if err := json.Unmarshal(text, &l); err != nil {
		return err
	}
	c, isOpen := open[l.Process]
	delete(open, l.Process)
	switch {
	case !slices.Contains(commands, l.Name) && !slices.Contains(reads, l.Name):
		return fmt.Errorf("the model has no operation %q", l.Name)
	case l.Type == "invoke" && !isOpen:
		open[l.Process] = call{name: l.Name, key: l.Key, request: l.Request, started: l.Time}
	case l.Type == "ok" && isOpen && l.Answer != nil:
		c.response, c.ended = l.Answer, l.Time
		h.add(c)
	case l.Type == "info" && isOpen:
		h.add(c)
	case l.Type == "fail" && isOpen:
		// A refused request changes nothing, and never will.
	default:
		return errors.New("not the start of a request, or the end of one that has started")
	}
	return nil
}
