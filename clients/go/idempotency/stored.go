package idempotency

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"tenure"
	"tenure/internal/defaults"
)

// A stored response has the same form in every language. Its body and media type are the payload's.
// The attributes are http-response (the version of the form), status, and either not-kept or fields:
// a line "name: value" for each, with the name in lower case, and a character for each byte.

// Why a response is not kept.
const (
	bodyTooLarge   = "body-too-large"
	fieldsTooLarge = "fields-too-large"
	bodyBroken     = "body-broken"
	hookFailed     = "hook-failed"
)

// fieldsBytes is the limit for the attributes of a payload, less room for the others.
const fieldsBytes = 16<<10 - 256

// ofOneMessage are the fields of one connection or message. A replay is another message.
var ofOneMessage = []string{
	"connection", "te", "trailer", "transfer-encoding", "upgrade", "proxy-authenticate", "keep-alive",
	"proxy-connection", "content-length", "date",
}

// unreplayed are the fields that no handler can store, and no replay has. A cookie could restore a
// session that has ended.
var unreplayed = []string{"set-cookie", hostField, pathField}

var (
	fieldLine  = regexp.MustCompile("^([!#$%&'*+.^_`|~0-9a-z-]+): ([\t -~\u0080-\u00ff]*)\n$")
	typeForm   = regexp.MustCompile(`^[ -~\t]{1,255}$`)
	statusForm = regexp.MustCompile(`^[1-9]\d\d$`)
)

func mark(status int, why string) *tenure.Payload {
	return &tenure.Payload{Attributes: map[string]string{"http-response": "1", "status": strconv.Itoa(status), "not-kept": why}}
}

func store(status int, header http.Header, body []byte, unstored []string, host string) *tenure.Payload {
	if len(body) > defaults.PayloadBytes {
		return mark(status, bodyTooLarge)
	}
	dropped := slices.Concat(ofOneMessage, unreplayed, unstored, listed(header["Connection"]), listed(header["Trailer"]))
	payload := &tenure.Payload{Body: body}
	if types := header["Content-Type"]; len(types) == 1 && typeForm.MatchString(toText(types[0])) {
		payload.Type, dropped = toText(types[0]), append(dropped, "content-type")
	}
	var fields strings.Builder
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if slices.ContainsFunc(dropped, func(other string) bool { return strings.EqualFold(name, other) }) {
			continue
		}
		for _, value := range header[name] {
			// net/http does not send a field whose name is not valid, either.
			if line := strings.ToLower(name) + ": " + toText(value) + "\n"; !strings.Contains(name, ":") && fieldLine.MatchString(line) {
				fields.WriteString(line)
			}
		}
	}
	if fields.Len() > fieldsBytes {
		return mark(status, fieldsTooLarge)
	}
	if host != "" {
		fields.WriteString(hostField + ": " + host + "\n")
	}
	payload.Attributes = map[string]string{"http-response": "1", "status": strconv.Itoa(status), "fields": fields.String()}
	return payload
}

// listed returns the items of fields that are lists.
func listed(values []string) (items []string) {
	for item := range strings.SplitSeq(strings.Join(values, ","), ",") {
		items = append(items, strings.TrimSpace(item))
	}
	return items
}

// toText makes a character of each byte of a value, and a space of each control character.
func toText(value string) string {
	text := make([]rune, len(value))
	for i, b := range []byte(value) {
		if text[i] = rune(b); b < ' ' && b != '\t' || b == 0x7f {
			text[i] = ' '
		}
	}
	return strings.Trim(string(text), " \t")
}

func fromText(text string) string {
	var value []byte
	for _, r := range text {
		value = append(value, byte(r))
	}
	return string(value)
}

func load(p *tenure.Payload) (*Response, *Problem) {
	if p == nil || p.NotKept() || p.Type == "" && len(p.Body) == 0 && len(p.Attributes) == 0 {
		return nil, problem("response_not_kept")
	}
	fields, hasFields := p.Attributes["fields"]
	_, isMark := p.Attributes["not-kept"]
	if p.Attributes["http-response"] != "1" || !statusForm.MatchString(p.Attributes["status"]) ||
		len(p.Attributes) != 3 || hasFields == isMark {
		return nil, problem("record_unreadable")
	}
	status, _ := strconv.Atoi(p.Attributes["status"])
	if isMark {
		refusal := problem("response_not_kept")
		refusal.ResponseStatus = status
		return nil, refusal.with(fmt.Sprintf("the request got status %d and is not run again: look up its result in another way", status))
	}
	header := http.Header{}
	if p.Type != "" {
		header.Set("Content-Type", p.Type)
	}
	for line := range strings.Lines(fields) {
		match := fieldLine.FindStringSubmatch(line)
		if match == nil {
			return nil, problem("record_unreadable")
		}
		header.Add(match[1], fromText(match[2]))
	}
	return &Response{status, header, p.Body}, nil
}

// replay sends a stored response.
func (m *Middleware) replay(w http.ResponseWriter, r *http.Request, p *tenure.Payload) *Problem {
	response, refusal := load(p)
	if refusal != nil {
		return refusal
	}
	if first, own := response.Header.Get(hostField), hostOf(r); !m.options.AnyHost && first != "" && own != "" && first != own {
		return problem("ran_elsewhere")
	}
	for _, name := range unreplayed {
		response.Header.Del(name)
	}
	if refusal := recode(response, r.Header.Values("Accept-Encoding")); refusal != nil {
		return refusal
	}
	header := w.Header()
	for name, values := range response.Header {
		// A handler adds to these. Any other field of outer middleware it replaces.
		if name == "Vary" || name == "Link" {
			values = slices.Concat(header[name], values)
		}
		header[name] = values
	}
	if _, hasType := header["Content-Type"]; !hasType {
		header["Content-Type"] = nil // or net/http would guess one
	}
	header.Set("Idempotent-Replayed", "true")
	w.WriteHeader(response.Status)
	// Compressing middleware makes a body and a type even of an empty write.
	if len(response.Body) > 0 {
		w.Write(response.Body)
	}
	return nil
}
