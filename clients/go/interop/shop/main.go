// Command shop is the complete setup for an existing net/http application.
//
//	TENURE_ENDPOINTS=localhost:7601 DATABASE_URL=postgres://... go run . [-receipts]
//
// Start without receipts. A retry then gets the stored response, but a crash just after a commit can
// still repeat a write. Then put tenure.PostgreSQL.Schema() into a migration, and turn receipts on.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"tenure"
	"tenure/idempotency"
)

func main() {
	receipts := flag.Bool("receipts", false, "commit each write with a receipt")
	flag.Parse()
	pool, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	pool.SetMaxOpenConns(20)
	listener, err := net.Listen("tcp", "127.0.0.1:8080")
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := (shop{pool, *receipts}).serve(ctx, listener); err != nil {
		log.Fatal(err)
	}
}

type shop struct {
	pool        *sql.DB
	hasReceipts bool
}

// serve returns after ctx has ended, and the responses of all running requests are stored.
func (s shop) serve(ctx context.Context, listener net.Listener) error {
	client, err := tenure.NewClient(tenure.Config{})
	if err != nil {
		return err
	}
	defer client.Close()
	once, err := idempotency.New(client, "shop", principalOf, idempotency.Options{
		Optional:       true,                // today's clients send no key
		AllowAnonymous: true,                // public routes need no user
		Exclude:        []string{"/auth/*"}, // routes that issue credentials
	})
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders", s.createOrder)
	// CORS and authentication go outside the middleware.
	server := &http.Server{Handler: s.authenticate(once.Wrap(mux)), ReadHeaderTimeout: 10 * time.Second}

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 25*time.Second)
	defer cancel()
	return errors.Join(server.Shutdown(grace), once.Drain(grace), client.Shutdown(grace))
}

type principalKey struct{}

// principalOf returns "" for an anonymous request.
func principalOf(r *http.Request) string {
	principal, _ := r.Context().Value(principalKey{}).(string)
	return principal
}

// authenticate finds the user, by IDs that never change. The tenant is part of the principal, because a
// header selects it.
func (s shop) authenticate(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const lookup = "SELECT tenant_id || ':' || user_id FROM sessions WHERE token = $1 AND tenant_id = $2"
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		var principal string
		err := s.pool.QueryRowContext(r.Context(), lookup, token, r.Header.Get("X-Tenant")).Scan(&principal)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			fail(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), principalKey{}, principal)))
	})
}

func (s shop) createOrder(w http.ResponseWriter, r *http.Request) {
	var order struct{ Cents int }
	if principalOf(r) == "" {
		http.Error(w, "log in first", http.StatusUnauthorized)
		return
	}
	if json.NewDecoder(r.Body).Decode(&order) != nil {
		http.Error(w, "the body is not an order", http.StatusBadRequest)
		return
	}
	const insert = "INSERT INTO orders (owner, cents) VALUES ($1, $2) RETURNING id"
	var id int64
	var err error
	if s.hasReceipts {
		// An error rolls the writes back. A retry that finds the receipt only gets the body's result.
		db := tenure.Database{Pool: s.pool, Dialect: tenure.PostgreSQL}
		id, err = idempotency.Transaction(r.Context(), db, func(ctx context.Context, tx *idempotency.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, insert, principalOf(r), order.Cents).Scan(&id)
			return id, err
		})
	} else {
		err = s.pool.QueryRowContext(r.Context(), insert, principalOf(r), order.Cents).Scan(&id)
	}
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusCreated)
	json.NewEncoder(w).Encode(map[string]int64{"id": id})
}

func fail(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "internal error", http.StatusInternalServerError)
}
