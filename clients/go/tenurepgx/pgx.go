// Package tenurepgx commits receipts through pgx v5, without database/sql.
package tenurepgx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"tenure"
	"tenure/internal/pools"
)

var levels = map[sql.IsolationLevel]pgx.TxIsoLevel{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: pgx.ReadUncommitted,
	sql.LevelReadCommitted:   pgx.ReadCommitted,
	sql.LevelRepeatableRead:  pgx.RepeatableRead,
	sql.LevelSnapshot:        pgx.RepeatableRead,
	sql.LevelSerializable:    pgx.Serializable,
}

// Adapter returns an adapter that lets [tenure.Transact] run its body in a [pgx.Tx] from pool. A
// single connection is not supported, because it could be inside a transaction that its owner later
// rolls back.
func Adapter(pool *pgxpool.Pool) tenure.Adapter[pgx.Tx] {
	return tenure.Adapter[pgx.Tx]{
		Dialect: tenure.PostgreSQL,
		Transaction: func(ctx context.Context, level sql.IsolationLevel, f func(pgx.Tx) error) error {
			isolation, ok := levels[level]
			switch {
			case pool == nil:
				return &tenure.RefusedError{Code: "invalid_argument", Field: "pool", Detail: "must not be nil"}
			case !ok:
				return &tenure.RefusedError{Code: "invalid_argument", Field: "isolation", Detail: fmt.Sprintf("PostgreSQL has no level %v", level)}
			}
			size := func() int { return int(pool.Stat().MaxConns()) }
			return pools.Run(ctx, pool, size, func() error { return pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: isolation}, f) })
		},
		Query: func(ctx context.Context, tx pgx.Tx, statement string, values ...any) (tenure.Rows, error) {
			rows, err := tx.Query(ctx, statement, values...)
			if errors.Is(err, pgx.ErrTxClosed) {
				return nil, sql.ErrTxDone
			}
			return rows, err
		},
	}
}
