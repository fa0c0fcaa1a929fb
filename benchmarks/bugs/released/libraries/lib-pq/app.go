// Carts in PostgreSQL: one pool of five, and half a second for each request.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	_ "github.com/lib/pq"
)

const (
	connections = 5
	timeout     = 500 * time.Millisecond

	// Adding is idempotent, because database/sql may repeat a statement on another connection.
	add = `
		INSERT INTO carts VALUES ($1, $2) ON CONFLICT (id) DO UPDATE
		SET items = CASE WHEN carts.items @> $2 THEN carts.items ELSE carts.items || $2 END
		RETURNING items`
	read = "SELECT items FROM carts WHERE id = $1"
)

// respond sends the cart that a query returns.
func respond(w http.ResponseWriter, db *sql.DB, query string, arguments ...any) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	items := "[]"
	err := db.QueryRowContext(ctx, query, arguments...).Scan(&items)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		log.Print(err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, `{"items": %s}`, items)
}

func main() {
	db, err := sql.Open("postgres", "host=db user=postgres sslmode=disable connect_timeout=2")
	if err != nil {
		log.Fatal(err)
	}
	db.SetMaxOpenConns(connections)
	db.SetMaxIdleConns(connections)

	http.HandleFunc("POST /carts/{key}/{item}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, db, add, r.PathValue("key"), "["+r.PathValue("item")+"]")
	})
	http.HandleFunc("GET /carts/{key}", func(w http.ResponseWriter, r *http.Request) {
		respond(w, db, read, r.PathValue("key"))
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
