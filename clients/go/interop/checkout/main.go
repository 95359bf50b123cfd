// Command checkout charges once and stores one order, even if it crashes between the two.
//
// It reads TENURE_ENDPOINTS, DATABASE_URL, PROVIDER_URL and PORT. docs/use/existing-application.md
// explains the design, and links the tables. ../shop shows how to shut down.
package main

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"tenure"
	"tenure/idempotency"
)

type quote struct {
	Account string `json:"account"`
	Cart    string `json:"cart"`
	Cents   int64  `json:"cents"`
}

// order is the receipt of step 3. Without an ID, it is the decision to refund the charge.
type order struct {
	ID     int64  `json:"order"`
	Charge string `json:"charge"`
}

var (
	errEmpty    = errors.New("the cart is empty")
	errDeclined = errors.New("the card was declined")
	errNoOrder  = errors.New("the order has no receipt yet")
)

func main() {
	pool, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	client, err := tenure.NewClient(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	// A real service takes the account from its authentication: any client can write a header.
	accountOf := func(r *http.Request) string { return r.Header.Get("X-Account") }
	once, err := idempotency.New(client, "shop", accountOf, idempotency.Options{})
	if err != nil {
		log.Fatal(err)
	}
	db := tenure.Database{Pool: pool, Dialect: tenure.PostgreSQL}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Cart *string }
		if json.NewDecoder(r.Body).Decode(&body) != nil || body.Cart == nil {
			refuse(w, http.StatusBadRequest, "an order needs a cart")
			return
		}
		switch placed, err := checkOut(r.Context(), db, accountOf(r), *body.Cart); {
		case errors.Is(err, errEmpty):
			refuse(w, http.StatusBadRequest, err.Error())
		case errors.Is(err, errDeclined):
			refuse(w, http.StatusPaymentRequired, err.Error())
		case err != nil:
			log.Print(err)
			refuse(w, http.StatusInternalServerError, "internal error")
		case placed.ID == 0:
			refuse(w, http.StatusConflict, "the cart has changed, and the charge was refunded")
		default:
			respond(w, http.StatusCreated, placed)
		}
	})
	address := "127.0.0.1:" + cmp.Or(os.Getenv("PORT"), "8080")
	server := &http.Server{Addr: address, Handler: once.Wrap(mux), ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

// checkOut returns an order without an ID if it has refunded the charge.
func checkOut(ctx context.Context, db tenure.Database, account, cart string) (*order, error) {
	// 1. Validate the cart once. A retry gets this quote, even if the cart is empty by then.
	isRetry := true
	quoted, err := idempotency.Transaction(ctx, db, func(ctx context.Context, tx *idempotency.Tx) (*quote, error) {
		isRetry = false
		return makeQuote(ctx, tx, account, cart)
	}, tenure.WithStep("quote"))
	if err != nil {
		return nil, err
	}
	if quoted == nil {
		return nil, errEmpty
	}

	// A late retry must not charge, because the provider may have forgotten the key. The body runs
	// only if there is no receipt, and its error leaves none.
	lease := idempotency.LeaseFrom(ctx)
	placed, err := idempotency.Transaction(ctx, db, func(context.Context, *idempotency.Tx) (*order, error) {
		return nil, errNoOrder
	}, tenure.WithStep("order"))
	var charge string
	switch {
	case err == nil:
		charge = placed.Charge
	case errors.Is(err, errNoOrder):
		// 2. Charge the quoted amount. No database connection is held during this call.
		if charge, err = chargeOnce(ctx, quoted, lease.IdempotencyKey(""), isRetry); err != nil {
			return nil, err
		}
		// 3. Store the order, or the decision to refund.
		placed, err = idempotency.Transaction(ctx, db, func(ctx context.Context, tx *idempotency.Tx) (*order, error) {
			return makeOrder(ctx, tx, quoted, charge)
		}, tenure.WithStep("order"))
	}
	if err != nil || placed.ID != 0 && placed.Charge == charge {
		return placed, err
	}
	if err := callProvider(ctx, http.MethodPost, "/refunds", lease.IdempotencyKey("refund"), map[string]any{"charge": charge}, &struct{}{}); err != nil {
		// Not wrapped: a declined refund must not pass for a declined card.
		return nil, fmt.Errorf("refunding %s: %v", charge, err)
	}
	return placed, nil
}

// makeQuote returns nil if the cart is empty.
func makeQuote(ctx context.Context, tx *idempotency.Tx, account, cart string) (*quote, error) {
	const sum = "SELECT sum(cents) FROM cart_items WHERE account = $1 AND cart = $2"
	var cents sql.NullInt64
	if err := tx.QueryRowContext(ctx, sum, account, cart).Scan(&cents); err != nil || !cents.Valid {
		return nil, err
	}
	return &quote{account, cart, cents.Int64}, nil
}

// makeOrder empties the cart into an order. It has no ID if the total has changed since the quote.
func makeOrder(ctx context.Context, tx *idempotency.Tx, q *quote, charge string) (*order, error) {
	const insert = `
		WITH locked AS (
		  SELECT id, cents FROM cart_items WHERE account = $1 AND cart = $2 FOR UPDATE
		), emptied AS (
		  DELETE FROM cart_items WHERE id IN (SELECT id FROM locked)
		  AND (SELECT sum(cents) FROM locked) = $3 RETURNING id
		)
		INSERT INTO orders (cart, cents, charge)
		SELECT $2, $3, $4 WHERE EXISTS (SELECT FROM emptied) RETURNING id`
	placed := &order{Charge: charge}
	err := tx.QueryRowContext(ctx, insert, q.Account, q.Cart, q.Cents, charge).Scan(&placed.ID)
	if errors.Is(err, sql.ErrNoRows) {
		return placed, nil
	}
	return placed, err
}

// chargeOnce returns the ID of the charge, which an earlier attempt may have made.
func chargeOnce(ctx context.Context, q *quote, key string, isRetry bool) (string, error) {
	if isRetry {
		var found []struct{ ID string }
		if err := callProvider(ctx, http.MethodGet, "/charges?reference="+key, "", nil, &found); err != nil {
			return "", err
		}
		if len(found) > 0 {
			return found[0].ID, nil
		}
	}
	var created struct{ ID string }
	err := callProvider(ctx, http.MethodPost, "/charges", key, map[string]any{"cents": q.Cents, "reference": key}, &created)
	return created.ID, err
}

// callProvider decodes the provider's response into result. A GET has neither a key nor a body.
func callProvider(ctx context.Context, method, path, key string, body, result any) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var encoded bytes.Buffer
	header := http.Header{}
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return err
		}
		header.Set("Content-Type", "application/json")
		header.Set("Idempotency-Key", key)
	}
	request, err := http.NewRequestWithContext(ctx, method, os.Getenv("PROVIDER_URL")+path, &encoded)
	if err != nil {
		return err
	}
	request.Header = header
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusPaymentRequired:
		return errDeclined
	case response.StatusCode/100 != 2:
		return fmt.Errorf("the provider responded with %s", response.Status)
	}
	return json.NewDecoder(response.Body).Decode(result)
}

func refuse(w http.ResponseWriter, status int, why string) {
	respond(w, status, map[string]string{"error": why})
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
}
