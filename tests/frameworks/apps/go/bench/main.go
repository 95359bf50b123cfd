// Command bench is the benchmark's net/http application.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strconv"

	_ "github.com/jackc/pgx/v5/stdlib"

	"tenure"
	"tenure/idempotency"
)

var statements = [2]string{"UPDATE counters SET n = n + 1 WHERE id = $1", "SELECT n FROM counters WHERE id = $1"}

type executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func run(ctx context.Context, db executor, count int) {
	for row := range count {
		must(db.ExecContext(ctx, statements[row%2], row))
	}
}

func main() {
	mode, pool := os.Getenv("MODE"), must(sql.Open("pgx", ""))
	small, large := must(os.ReadFile(os.Getenv("BODIES")+"/small")), must(os.ReadFile(os.Getenv("BODIES")+"/large"))
	respond := func(w http.ResponseWriter, r *http.Request) {
		var work struct {
			Statements int
			Large      bool
		}
		must(0, json.NewDecoder(r.Body).Decode(&work))
		switch {
		case work.Statements == 0:
		case mode == "receipts" && idempotency.LeaseFrom(r.Context()) != nil:
			db := tenure.Database{Pool: pool, Dialect: tenure.PostgreSQL}
			must(idempotency.Transaction(r.Context(), db, func(ctx context.Context, tx *idempotency.Tx) (int, error) {
				run(ctx, tx, work.Statements)
				return work.Statements, nil
			}))
		default:
			tx := must(pool.BeginTx(r.Context(), nil))
			run(r.Context(), tx, work.Statements)
			must(0, tx.Commit())
		}
		body := small
		if work.Large {
			body = large
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		w.Write(body)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /respond", respond)
	mux.HandleFunc("POST /transact", respond)
	var handler http.Handler = mux
	if mode != "absent" {
		client, principal := must(tenure.NewClient(tenure.Config{})), func(*http.Request) string { return "ada" }
		handler = must(idempotency.New(client, "shop", principal, idempotency.Options{Optional: true})).Wrap(mux)
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), handler))
}
