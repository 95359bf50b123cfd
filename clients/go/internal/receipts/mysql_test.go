package receipts

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

// numbered has the field of go-sql-driver's MySQLError.
type numbered struct{ Number uint16 }

func (*numbered) Error() string { return "deadlock" }

func TestMySQLFindsItsCodeAnywhereInAnError(t *testing.T) {
	deadlock := &numbered{1213}
	for err, want := range map[error]string{
		deadlock:                           "1213",
		fmt.Errorf("commit: %w", deadlock): "1213",
		errors.Join(io.EOF, deadlock):      "1213",
		fmt.Errorf("%w: %w", io.EOF, errors.Join(io.EOF, fmt.Errorf("commit: %w", deadlock))): "1213",
		errors.Join(io.EOF, io.ErrClosedPipe):                                                 "",
		nil:                                                                                   "",
	} {
		if got := MySQL("").Code(err); got != want {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}
