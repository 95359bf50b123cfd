package receipts

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// key is a reserved word.
const key = "`key`"

// All values travel as hex, so that the character set of the connection plays no part.
const (
	myCreate = `CREATE TABLE IF NOT EXISTS tenure_receipts (
  scope VARBINARY(512) NOT NULL,
  ` + key + ` VARBINARY(1020) NOT NULL,
  step VARBINARY(256) NOT NULL,
  fingerprint VARBINARY(128),
  attempt VARBINARY(32) NOT NULL,
  result MEDIUMBLOB,
  result_type VARBINARY(255),
  result_attributes MEDIUMBLOB,
  written_at DATETIME(6) NOT NULL,
  PRIMARY KEY (scope, ` + key + `, step),
  INDEX tenure_receipts_written_at (written_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;`

	// Only MariaDB runs the comment. On MySQL, the connection's timeout bounds the wait.
	myClaim = `/*M! SET STATEMENT innodb_lock_wait_timeout = %[1]d, lock_wait_timeout = %[1]d FOR */
INSERT IGNORE INTO tenure_receipts (scope, ` + key + `, step, fingerprint, attempt, written_at)
VALUES (UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UNHEX(?), UTC_TIMESTAMP(6))`

	myStore = `UPDATE tenure_receipts SET result = UNHEX(?), result_type = UNHEX(?), result_attributes = UNHEX(?)
WHERE scope = UNHEX(?) AND ` + key + ` = UNHEX(?) AND step = UNHEX(?) AND attempt = UNHEX(?) AND result IS NULL`

	// A read without a lock may use a snapshot from before the other commit.
	myRead = `SELECT HEX(fingerprint) AS fingerprint, HEX(attempt) AS attempt, HEX(result) AS result, HEX(result_type) AS result_type,
  HEX(result_attributes) AS result_attributes
FROM tenure_receipts WHERE scope = UNHEX(?) AND ` + key + ` = UNHEX(?) AND step = UNHEX(?) LOCK IN SHARE MODE`

	mySweep = `DELETE FROM tenure_receipts WHERE written_at < UTC_TIMESTAMP(6) - INTERVAL %d MICROSECOND ORDER BY written_at LIMIT %d`
	myCount = `SELECT CAST(ROW_COUNT() AS CHAR) AS deleted`
)

type mySQL struct{ name string }

// MySQL returns the table in a database, or without one in the connection's.
func MySQL(database string) Table {
	if database == "" {
		return mySQL{bareName}
	}
	return mySQL{"`" + strings.ReplaceAll(database, "`", "``") + "`." + bareName}
}

func (m mySQL) Create() string { return on(m.name, myCreate) }

func (m mySQL) Claim(ctx context.Context, tx Tx, c *Claim) (*Row, error) {
	changed, err := tx.change(ctx, on(m.name, fmt.Sprintf(myClaim, roundUp(c.Wait, time.Second))),
		toHex(c.Scope), toHex(c.Key), toHex(c.Step), hexOrNull(c.Fingerprint), toHex(c.Attempt))
	if err != nil || changed == 1 {
		return nil, err
	}
	found, err := m.read(ctx, tx, c)
	if err != nil || found.Attempt == c.Attempt {
		return nil, err
	}
	return found, nil
}

func (m mySQL) read(ctx context.Context, tx Tx, c *Claim) (*Row, error) {
	found, err := tx.row(ctx, 5, on(m.name, myRead), toHex(c.Scope), toHex(c.Key), toHex(c.Step))
	if err != nil {
		return nil, err
	}
	return receipt(found, 0, 1, 2, 3, 4)
}

func (m mySQL) Store(ctx context.Context, tx Tx, c *Claim, r Result) (bool, error) {
	changed, err := tx.change(ctx, on(m.name, myStore), hex.EncodeToString(r.Body.V), hexOrNull(r.Type), hexOrNull(r.Attributes),
		toHex(c.Scope), toHex(c.Key), toHex(c.Step), toHex(c.Attempt))
	if err != nil || changed >= 0 {
		return changed == 1, err
	}
	found, err := m.read(ctx, tx, c)
	if err == sql.ErrNoRows {
		return false, nil
	}
	return err == nil && found.Attempt == c.Attempt && found.Body.Valid, err
}

func (m mySQL) Sweep(ctx context.Context, tx Tx, olderThan time.Duration, batch int) (int64, error) {
	deleted, err := tx.change(ctx, on(m.name, fmt.Sprintf(mySweep, olderThan.Microseconds(), batch)))
	if err != nil || deleted >= 0 {
		return deleted, err
	}
	return count(tx.row(ctx, 1, myCount))
}

// Code uses reflection, because the driver's error has its number in a field, and no method for it.
func (m mySQL) Code(err error) string {
	if value := reflect.Indirect(reflect.ValueOf(err)); value.Kind() == reflect.Struct {
		if number := value.FieldByName("Number"); number.CanUint() {
			return strconv.FormatUint(number.Uint(), 10)
		}
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		return m.Code(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range wrapper.Unwrap() {
			if code := m.Code(inner); code != "" {
				return code
			}
		}
	}
	return ""
}

var mysqlFailures = map[string]Failure{"1020": Conflict, "1213": Conflict, "1062": Violation, "1205": LockTimeout, "1146": NoTable}

func (mySQL) Classify(number string) Failure { return mysqlFailures[number] }

func toHex(text string) string { return hex.EncodeToString([]byte(text)) }

func hexOrNull(text sql.NullString) any {
	return orNull(sql.NullString{String: toHex(text.String), Valid: text.Valid})
}
