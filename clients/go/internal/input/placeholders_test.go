package input

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
)

func TestThePlaceholdersAreThoseOfAllLanguages(t *testing.T) {
	text, err := os.ReadFile("../../../../crates/idempotency/tests/cases.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Placeholders struct{ Principals, Keys []string }
	}
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	if shared := file.Placeholders; !slices.Equal(shared.Principals, placeholderPrincipals) || !slices.Equal(shared.Keys, placeholderKeys) {
		t.Errorf("the shared lists are %q", shared)
	}
}
