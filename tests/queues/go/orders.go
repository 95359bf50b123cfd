// The reader's code in the recipe for franz-go. The oracle says what each run does.

package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"

	_ "github.com/jackc/pgx/v5/stdlib"
	"tenure"
)

type Order struct {
	ID     string `json:"id"`
	Amount int    `json:"amount"`
}

var database = sync.OnceValues(func() (*sql.DB, error) {
	return sql.Open("pgx", "host=127.0.0.1 user=tenure port="+os.Getenv("TENURE_TEST_POSTGRESQL_PORT"))
})

// The harness puts these into the recipe.
var (
	queue = os.Getenv("QUEUE")
	_, _  = queue, withoutTenure
)

func withoutTenure(ctx context.Context, _ *tenure.Client, _, _ string, action func(context.Context, *tenure.Lease) error, _ ...tenure.Option) (tenure.Consumed, error) {
	return tenure.Consumed{}, action(ctx, nil)
}

func tell(event string, order Order) (string, error) {
	response, err := http.Get(os.Getenv("ORACLE") + "/" + event + "/" + order.ID)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	word, err := io.ReadAll(response.Body)
	return string(word), err
}

func parse(body []byte) (order Order, err error) {
	if err = json.Unmarshal(body, &order); err == nil {
		_, err = tell("delivered", order)
	}
	return order, err
}

func pack(ctx context.Context, order Order, lease *tenure.Lease) error {
	word, err := tell("began", order)
	if word == "throw" {
		err = errors.New("the action has failed")
	} else if word == "write" {
		err = write(ctx, order, lease)
	}
	if err == nil {
		_, err = tell("written", order)
	}
	return err
}

func write(ctx context.Context, order Order, lease *tenure.Lease) error {
	const insert = "INSERT INTO packed VALUES ($1)"
	pool, err := database()
	if err != nil {
		return err
	}
	if lease == nil {
		_, err = pool.ExecContext(ctx, insert, order.ID)
		return err
	}
	db := tenure.Database{Pool: pool, Dialect: tenure.PostgreSQL}
	_, err = tenure.Transaction(ctx, lease, db, func(ctx context.Context, tx *sql.Tx) (bool, error) {
		_, err := tx.ExecContext(ctx, insert, order.ID)
		return true, err
	})
	return err
}

// Fingerprint is the option that a scenario with a mismatch adds to the recipe.
func (o Order) Fingerprint() tenure.Option {
	fingerprint, err := tenure.PortableFingerprint(o.Amount)
	if err != nil {
		panic(err)
	}
	return tenure.WithFingerprint(fingerprint)
}
