package tenure

import "testing"

func TestPendingResultsAreBounded(t *testing.T) {
	for size, limit := range map[int]int{1: 1000, 1 << 20: 16} {
		var e earlyResults
		for i := range limit + 1 {
			if isAdmitted := e.admit(Name{"s", KeyOf(i)}, size, 0) != nil; isAdmitted != (i < limit) {
				t.Fatalf("result %d of %d bytes: admitted is %v", i, size, isAdmitted)
			}
		}
		e.remove(e.byAge[3])
		if e.admit(Name{"s", "next"}, size, 0) == nil {
			t.Errorf("a recorded result of %d bytes has not freed its place", size)
		}
	}
}
