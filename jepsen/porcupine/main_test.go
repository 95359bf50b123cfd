package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const stored = "testdata/valid.jsonl"

func expect(t *testing.T, limit time.Duration, code int, text string, paths ...string) {
	t.Helper()
	var out strings.Builder
	if got := run(paths, limit, &out); got != code || !strings.Contains(out.String(), text) {
		t.Errorf("want exit code %d and %q, got %d and %q", code, text, got, out.String())
	}
}

// edited returns the path of a copy of a history, with pairs of old and new text.
func edited(t *testing.T, path string, pairs ...string) string {
	t.Helper()
	original, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.NewReplacer(pairs...).Replace(string(original))
	if text == string(original) {
		t.Fatalf("%s has none of %q", path, pairs)
	}
	copied := filepath.Join(t.TempDir(), "history.jsonl")
	if err := os.WriteFile(copied, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return copied
}

func TestARealHistoryWithUnknownOutcomesIsValid(t *testing.T) {
	expect(t, time.Minute, valid, "decided 2 of 2 keys", stored)
}

func TestThatHistoryIsInvalidIfItsUnknownCommandsWereRefused(t *testing.T) {
	expect(t, time.Minute, invalid, "not linearizable", edited(t, stored, `"info"`, `"fail"`))
}

func TestEachViolationIsInvalidAndItsRepairIsValid(t *testing.T) {
	for name, repair := range map[string][]string{
		"two-holders":     {"1099", "1100", "2099", "2100", "61099", "61100"},
		"lost-result":     {`"ttl_ms":null`, `"ttl_ms":100`, "60200", "300"},
		"token-went-back": {`"token":6`, `"token":8`},
	} {
		path := "testdata/" + name + ".jsonl"
		expect(t, time.Minute, invalid, `not linearizable: "order-1" at now_ms`, path, stored)
		expect(t, time.Minute, valid, "decided 1 of 1 keys", edited(t, path, repair...))
	}
}

func TestAnUnknownCommandMayNeverApply(t *testing.T) {
	// The release has no effect, so the next caller finds the first holder.
	path := edited(t, "testdata/token-went-back.jsonl", `"ok","process":1`, `"info","process":1`,
		`"outcome":"acquired","token":6,"lease_until_ms":1300,"ttl_until_ms":60300`, `"code":"in_progress","token":7`)
	expect(t, time.Minute, valid, "decided 1 of 1 keys", path)
}

func TestAHistoryWithoutADecidedKeyFails(t *testing.T) {
	expect(t, 0, unknown, "decided 0 of 2 keys", stored)
	expect(t, time.Minute, unknown, "decided 0 of 0 keys", edited(t, stored, `"ok"`, `"info"`))
	expect(t, time.Minute, unknown, "line 1: ", edited(t, stored, `"invoke"`, `"ok"`))
	expect(t, time.Minute, unknown, "no such file", "testdata/missing.jsonl", stored)
}
