package receipts

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"time"
)

const (
	pgCreate = `CREATE TABLE IF NOT EXISTS tenure_receipts (
  scope text COLLATE "C" NOT NULL,
  key text COLLATE "C" NOT NULL,
  step text COLLATE "C" NOT NULL,
  fingerprint text,
  attempt text NOT NULL,
  result bytea,
  result_type text,
  result_attributes text,
  written_at timestamptz NOT NULL,
  PRIMARY KEY (scope, key, step)
);
CREATE INDEX IF NOT EXISTS tenure_receipts_written_at ON tenure_receipts (written_at);`

	// A statement waits for its table while it is parsed, so the claim cannot set its own limit.
	pgLimitWait = `WITH previous AS MATERIALIZED (SELECT current_setting('lock_timeout') AS timeout)
SELECT timeout, set_config('lock_timeout', CAST($1 AS text), true) AS limited FROM previous`

	// The claim restores lock_timeout, so that the wait does not apply to the body.
	pgClaim = `WITH claim AS (
  INSERT INTO tenure_receipts (scope, key, step, fingerprint, attempt, written_at)
  VALUES (CAST($1 AS text), CAST($2 AS text), CAST($3 AS text), CAST($4 AS text), CAST($5 AS text), statement_timestamp())
  ON CONFLICT (scope, key, step) DO NOTHING
  RETURNING set_config('tenure.claims', left(concat(attempt, current_setting('tenure.claims', true)), 3200), true)
)
SELECT CAST(inserted AS text) AS claimed,
  (pg_identify_object(CAST('pg_class' AS regclass), CAST(CAST($6 AS text) AS regclass), 0)).identity AS receipts,
  set_config('lock_timeout', CAST($7 AS text), true) AS restored
FROM (SELECT count(*) AS inserted FROM claim) AS counted`

	// An upsert takes no predicate lock, so under SERIALIZABLE other keys do not abort it.
	pgStore = `WITH own AS (SELECT CAST($1 AS text) AS scope, CAST($2 AS text) AS key, CAST($3 AS text) AS step, CAST($4 AS text) AS attempt)
INSERT INTO tenure_receipts AS r (scope, key, step, attempt, result, result_type, result_attributes, written_at)
SELECT scope, key, step, '', decode(CAST($5 AS text), 'hex'), CAST($6 AS text), CAST($7 AS text), statement_timestamp() FROM own
WHERE CASE WHEN strpos(current_setting('tenure.claims', true), attempt) > 0 THEN true
  ELSE (SELECT attempt FROM tenure_receipts WHERE (scope, key, step) = (own.scope, own.key, own.step)) = attempt END
ON CONFLICT (scope, key, step) DO UPDATE
SET result = excluded.result, result_type = excluded.result_type, result_attributes = excluded.result_attributes
WHERE r.attempt = (SELECT attempt FROM own) AND r.result IS NULL
RETURNING attempt,
  CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END AS raised`

	pgRead = `SELECT fingerprint, attempt, encode(result, 'hex') AS result, result_type, result_attributes FROM tenure_receipts
WHERE scope = CAST($1 AS text) AND key = CAST($2 AS text) AND step = CAST($3 AS text)`

	pgSweep = `WITH due AS MATERIALIZED (
  SELECT scope, key, step FROM tenure_receipts WHERE written_at < now() - make_interval(secs => CAST(CAST($1 AS text) AS float8))
  LIMIT CAST(CAST($2 AS text) AS int8) FOR UPDATE SKIP LOCKED
),
gone AS (DELETE FROM tenure_receipts AS r USING due WHERE (r.scope, r.key, r.step) = (due.scope, due.key, due.step) RETURNING 1)
SELECT CAST(count(*) AS text) AS deleted FROM gone`
)

type postgreSQL struct{ name string }

// PostgreSQL returns the table in a schema, or without one on the search path.
func PostgreSQL(schema string) Table {
	if schema == "" {
		return postgreSQL{bareName}
	}
	return postgreSQL{`"` + strings.ReplaceAll(schema, `"`, `""`) + `".` + bareName}
}

func (p postgreSQL) Create() string { return on(p.name, pgCreate) }

func (p postgreSQL) Claim(ctx context.Context, tx Tx, c *Claim) (*Row, error) {
	previous, err := tx.row(ctx, 2, pgLimitWait, strconv.FormatInt(roundUp(c.Wait, time.Millisecond), 10))
	if previous == nil || err != nil {
		return nil, cmp.Or(err, errNoRow)
	}
	claimed, err := tx.row(ctx, 3, on(p.name, pgClaim), c.Scope, c.Key, c.Step, orNull(c.Fingerprint), c.Attempt, p.name, previous[0].String)
	if claimed == nil || err != nil {
		return nil, cmp.Or(err, errNoRow)
	}
	if c.table = claimed[1].String; claimed[0].String == "1" {
		return nil, nil
	}
	found, err := tx.row(ctx, 5, on(c.table, pgRead), c.Scope, c.Key, c.Step)
	if err != nil {
		return nil, err
	}
	return receipt(found, 2)
}

func (postgreSQL) Store(ctx context.Context, tx Tx, c *Claim, r Result) (bool, error) {
	stored, err := tx.row(ctx, 2, on(c.table, pgStore),
		c.Scope, c.Key, c.Step, c.Attempt, hex.EncodeToString(r.Body.V), orNull(r.Type), orNull(r.Attributes))
	return stored != nil && stored[0].String == c.Attempt, err
}

func (p postgreSQL) Sweep(ctx context.Context, tx Tx, olderThan time.Duration, batch int) (int64, error) {
	return count(tx.row(ctx, 1, on(p.name, pgSweep), strconv.FormatFloat(olderThan.Seconds(), 'f', -1, 64), strconv.Itoa(batch)))
}

func (postgreSQL) Code(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

func (postgreSQL) Classify(state string) Failure {
	switch {
	case state == "40001", state == "40P01":
		return Conflict
	case strings.HasPrefix(state, "23"):
		return Violation
	case state == "55P03":
		return LockTimeout
	case state == "42P01":
		return NoTable
	}
	return Other
}
