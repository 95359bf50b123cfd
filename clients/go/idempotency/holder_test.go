package idempotency

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"testing"
)

func TestTheHolderNamesAreThoseOfAllLanguages(t *testing.T) {
	var table struct {
		Cases []struct {
			About, Holder, Method, Template, Name string
			Headers                               map[string]string
		}
	}
	text, _ := os.ReadFile("../../../crates/idempotency/tests/holders.json")
	if err := json.Unmarshal(text, &table); err != nil {
		t.Fatal(err)
	}
	for _, one := range table.Cases {
		r := httptest.NewRequest(one.Method, "/orders/secret", nil)
		for name, value := range one.Headers {
			r.Header.Set(name, value)
		}
		if got := holderName(one.Holder, one.Template, r); got != one.Name {
			t.Errorf("%s: got %q, want %q", one.About, got, one.Name)
		}
	}
}
