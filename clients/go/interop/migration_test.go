package interop

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"tenure"
)

func TestAReceiptKeepsItsWaitWhileItsTableIsLocked(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		lock, unlock := []string{"BEGIN", "LOCK TABLE tenure_receipts"}, "ROLLBACK"
		if db.Dialect == tenure.MySQL {
			lock, unlock = []string{"LOCK TABLES tenure_receipts WRITE"}, "UNLOCK TABLES"
		}
		migration := must(db.Pool.Conn(ctx))
		defer migration.Close()
		defer migration.ExecContext(t.Context(), unlock)
		for _, statement := range lock {
			must(migration.ExecContext(ctx, statement))
		}
		body := func(context.Context, *sql.Tx) (int, error) { return 1, nil }
		is(t, errOf(tenure.TransactionWithoutLease(ctx, db, "migration", "k", body, tenure.WithWait(50*time.Millisecond))), tenure.ErrInProgress)
	})
}
