package input

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestTheCasesOfAllClients(t *testing.T) {
	text, err := os.ReadFile("../../../../crates/api/tests/input.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases map[string][][]any
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	file := func(given string) []byte {
		bytes, _ := hex.DecodeString(given)
		return bytes
	}
	for kind, passes := range map[string]func(given string, want []any) bool{
		"lists": func(given string, want []any) bool {
			return fmt.Sprintf("%q", List(given)) == fmt.Sprintf("%q", want[0])
		},
		"addresses": func(given string, want []any) bool {
			scheme, hostPort, err := Address(given)
			return err == nil && hostPort == want[0] && (scheme == "https") == want[1]
		},
		"not_addresses": func(given string, want []any) bool {
			_, _, err := Address(given)
			return err != nil && strings.HasPrefix(err.Error(), want[0].(string))
		},
		"files": func(given string, want []any) bool {
			text, err := Text(file(given))
			return err == nil && text == want[0]
		},
		"not_text": func(given string, want []any) bool {
			_, err := Text(file(given))
			return err != nil && strings.HasPrefix(err.Error(), fmt.Sprint("line ", want[0], " "))
		},
		"pem": func(given string, want []any) bool { return PEM([]byte(given)) == want[0] },
	} {
		if len(cases[kind]) == 0 {
			t.Errorf("there are no %s", kind)
		}
		for _, c := range cases[kind] {
			if !passes(c[0].(string), c[1:]) {
				t.Errorf("%s: %q does not give %v", kind, c[0], c[1:])
			}
		}
	}
}
