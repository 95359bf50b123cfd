package tenure

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"testing"
)

// endingTable is the rule for ending a lease, against which all clients are tested.
type endingTable struct {
	Inputs           map[string][]any
	Impossible, Rows []endingRow
}

type endingRow struct {
	When   map[string][]any
	Ending Ending
	Except map[string]Ending
	Why    string
}

// A combination has one value for each input of the table.
type combination map[string]any

func (c combination) matches(row endingRow) bool {
	for input, values := range row.When {
		if !slices.Contains(values, c[input]) {
			return false
		}
	}
	return true
}

// readEndings returns the rows of the table, and every possible combination of its inputs.
func readEndings(t *testing.T) ([]endingRow, []combination) {
	t.Helper()
	text, err := os.ReadFile("../../crates/api/tests/endings.json")
	if err != nil {
		t.Fatal(err)
	}
	var table endingTable
	if err := json.Unmarshal(text, &table); err != nil {
		t.Fatal(err)
	}
	all := []combination{{}}
	for input, values := range table.Inputs {
		var longer []combination
		for _, partial := range all {
			for _, value := range values {
				partial[input] = value
				longer = append(longer, maps.Clone(partial))
			}
		}
		all = longer
	}
	return table.Rows, slices.DeleteFunc(all, func(c combination) bool {
		return slices.ContainsFunc(table.Impossible, c.matches)
	})
}

func TestTheSharedTableHasEachCombinationOnce(t *testing.T) {
	rows, combinations := readEndings(t)
	for _, c := range combinations {
		var matched []string
		for _, row := range rows {
			if c.matches(row) {
				matched = append(matched, row.Why)
			}
		}
		if len(matched) != 1 {
			t.Errorf("%v matches %d rows: %q", c, len(matched), matched)
		}
	}
	for _, row := range rows {
		if !slices.ContainsFunc(combinations, func(c combination) bool { return c.matches(row) }) {
			t.Errorf("no combination matches %v", row.When)
		}
	}
}

func TestALeaseEndsAsTheSharedTableSays(t *testing.T) {
	rows, combinations := readEndings(t)
	for _, row := range rows {
		want := cmp.Or(row.Except["go"], row.Ending)
		for _, c := range combinations {
			if !c.matches(row) {
				continue
			}
			for _, f := range c.facts(t) {
				if got := chooseEnding(f); got != want {
					t.Errorf("%v, isCut %t: got %s, want %s. %s", c, f.isCut, got, want, row.Why)
				}
			}
		}
	}
}

// facts returns each way in which an action's error and its caller's context express c.
func (c combination) facts(t *testing.T) []facts {
	ways, ok := map[any][]facts{
		"not_begun": {{err: ErrNotBegun}, {err: ErrNotBegun, isCut: true}},
		"failed":    {{err: errFailed}},
		"cut_off":   {{err: context.Canceled}, {err: errFailed, isCut: true}},
		"unsure":    {{err: Unsure(errFailed)}, {err: Unsure(context.Canceled), isCut: true}},
		"left":      {{}, {isCut: true}},
	}[c["cause"]]
	if !ok {
		t.Fatalf("unknown cause in %v", c)
	}
	for i := range ways {
		f := &ways[i]
		f.grant = &Grant{Resumed: c["grant"] == "resumed", Manual: c["manual"].(bool)}
		if c["grant"] == "took_over" {
			f.grant.TookOver = []Predecessor{{}}
		}
		if c["on_error"] != "unset" {
			f.onError = Ending(c["on_error"].(string))
		}
		f.isKept = c["kept"].(bool) || c["lease"] == "lost"
		f.isPastMaxHold = c["lease"] == "past_max_hold"
		f.hasReceipt, f.isLock = c["receipt"].(bool), c["lock"].(bool)
		f.wasAsked = c["asked"].(bool)
	}
	return ways
}
