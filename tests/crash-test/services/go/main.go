// A service without Tenure, on MySQL. With the argument "deferred", it ignores the error of COMMIT.
package main

import (
	"database/sql"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"slices"

	_ "github.com/go-sql-driver/mysql"
)

func create(db *sql.DB, order string) error {
	tx, err := db.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	claim, err := tx.Exec("INSERT IGNORE INTO claims VALUES (?)", order)
	if err != nil {
		return err
	}
	if rows, err := claim.RowsAffected(); err != nil || rows == 0 {
		return err
	}
	if _, err := tx.Exec("INSERT INTO orders VALUES (?)", order); err != nil {
		return err
	}
	if slices.Contains(os.Args, "deferred") {
		defer tx.Commit()
		return nil
	}
	return tx.Commit()
}

func main() {
	db, err := sql.Open("mysql", os.Getenv("MYSQL_DSN"))
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Order string }
		if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if err := create(db, body.Order); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
