package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"tenure"
	"tenure/tenuretest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestTheShop(t *testing.T) {
	for hasReceipts, afterTheRecordIsGone := range map[bool]string{false: `201 {"id":4}`, true: `201 {"id":1}`} {
		t.Run(fmt.Sprint("receipts=", hasReceipts), func(t *testing.T) {
			cluster := tenuretest.Start(t, tenuretest.ManualClock())
			t.Setenv("TENURE_ENDPOINTS", strings.Join(cluster.Endpoints, ","))
			schema := fmt.Sprint("shop_", hasReceipts)
			pool := must(sql.Open("pgx", os.ExpandEnv("postgres://tenure@127.0.0.1:$TENURE_TEST_POSTGRESQL_PORT/tenure?search_path=")+schema))
			defer pool.Close()
			must(pool.Exec("CREATE SCHEMA " + schema + `;
				CREATE TABLE sessions (token text, tenant_id text, user_id text);
				INSERT INTO sessions VALUES ('ada', '1', '7'), ('ada', '2', '7');
				CREATE TABLE orders (id serial, owner text, cents int);` + tenure.PostgreSQL.Schema()))
			defer pool.Exec("DROP SCHEMA " + schema + " CASCADE")

			ctx, stop := context.WithCancel(t.Context())
			listener, served := must(net.Listen("tcp", "127.0.0.1:0")), make(chan error, 1)
			go func() { served <- shop{pool, hasReceipts}.serve(ctx, listener) }()
			expect := func(token, tenant, key, want string) {
				t.Helper()
				request := must(http.NewRequest("POST", "http://"+listener.Addr().String()+"/orders", strings.NewReader(`{"cents":990}`)))
				request.Header = http.Header{"Authorization": {"Bearer " + token}, "X-Tenant": {tenant}, "Idempotency-Key": strings.Fields(key)}
				response := must(http.DefaultClient.Do(request))
				defer response.Body.Close()
				if got := fmt.Sprintf("%d %s", response.StatusCode, must(io.ReadAll(response.Body))); !strings.HasPrefix(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			}
			expect("ada", "1", "k", `201 {"id":1}`)
			expect("ada", "1", "k", `201 {"id":1}`)
			expect("ada", "2", "k", `201 {"id":2}`)
			expect("ada", "1", "", `201 {"id":3}`)
			expect("expired", "1", "", "401 log in first")
			expect("expired", "1", "k", `401 {"type":"urn:tenure:problem:unauthenticated"`)
			cluster.Advance(25 * time.Hour)
			expect("ada", "1", "k", afterTheRecordIsGone)
			if stop(); <-served != nil {
				t.Error("the shutdown has failed")
			}
		})
	}
}
