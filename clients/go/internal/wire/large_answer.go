package wire

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
)

// largeBody is more base64 than an attribute, which may also be named "body", can have.
const largeBody = 32 << 10

var bodyField = []byte(`"body":"`)

// parseAnswer is json.Unmarshal. That would scan the base64 of a large payload three times before it
// decodes it.
func parseAnswer(text []byte, answer *Answer) error {
	before, rest, _ := bytes.Cut(text, bodyField)
	if size := bytes.IndexByte(rest, '"'); size > largeBody {
		// A gateway that rewrites JSON may escape the slashes, which is an error here.
		body, err := base64.StdEncoding.AppendDecode(nil, rest[:size])
		if err == nil && json.Unmarshal(slices.Concat(before, bodyField, rest[size:]), answer) == nil &&
			answer.Payload != nil && len(answer.Payload.Body) == 0 {
			answer.Payload.Body = body
			return nil
		}
	}
	return json.Unmarshal(text, answer)
}
