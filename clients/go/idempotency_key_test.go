package tenure

import (
	"encoding/json"
	"os"
	"testing"
)

func TestTheIdempotencyKeysAreThoseOfAllLanguages(t *testing.T) {
	var table struct{ Cases []map[string]string }
	text, _ := os.ReadFile("../../crates/api/tests/provider_keys.json")
	if err := json.Unmarshal(text, &table); err != nil {
		t.Fatal(err)
	}
	for _, one := range table.Cases {
		lease := &Lease{records: several([]Name{{Scope: one["scope"], Key: one["key"]}})}
		if got := lease.IdempotencyKey(one["step"]); got != one["idempotency_key"] {
			t.Errorf("got %s for %v", got, one)
		}
	}
}
