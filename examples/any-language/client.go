// A client of the stores beside it, which keep JSON under /KEY over HTTP.
//
// splitbrain writes one operation per line to stdin, and reads one response per line from stdout: see
// docs/reference/client-protocol.md. To test your own system, change ask.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"syscall"
	"time"
)

// An operation is one line from splitbrain.
type operation struct {
	ID        int               `json:"id"`
	F         string            `json:"f"`
	Key       string            `json:"key"`
	Value     json.RawMessage   `json:"value"`
	Node      string            `json:"node"`
	Addresses map[string]string `json:"addresses"`
	TimeoutMs int               `json:"timeout_ms"`
}

// An answer is one line to splitbrain.
type answer struct {
	ID int `json:"id"`
	// Type is "ok" if the operation happened, "fail" if it certainly did not, and "info" if it may have.
	Type       string          `json:"type"`
	Value      json.RawMessage `json:"value,omitempty"`
	Error      string          `json:"error,omitempty"`
	Version    []int           `json:"version,omitempty"`
	Node       string          `json:"node,omitempty"`
	Operations []string        `json:"operations,omitempty"`
}

// ask executes a read or a write at this address.
func ask(op operation, address string) answer {
	method := http.MethodGet
	if op.F == "write" {
		method = http.MethodPut
	}
	request, err := http.NewRequest(method, "http://"+address+"/"+op.Key, bytes.NewReader(op.Value))
	if err != nil {
		return answer{Type: "fail", Error: "bad-request: " + err.Error()}
	}
	// net/http sends some requests again if a reused connection breaks, and that could write twice.
	// So it gets no way to read the body again, and no connection to reuse.
	request.GetBody = nil
	client := http.Client{
		Timeout:   time.Duration(op.TimeoutMs) * time.Millisecond,
		Transport: &http.Transport{DisableKeepAlives: true},
	}

	reply, err := client.Do(request)
	if errors.Is(err, syscall.ECONNREFUSED) {
		// This is the only error that proves that nothing was sent.
		return answer{Type: "fail", Error: "refused"}
	}
	if err != nil {
		return answer{Type: "info", Error: "unclear: " + err.Error()}
	}
	defer reply.Body.Close()
	return interpret(op, reply)
}

// interpret translates the store's reply into a response for splitbrain.
func interpret(op operation, reply *http.Response) answer {
	if reply.StatusCode == http.StatusServiceUnavailable {
		// The store rejected the request.
		return answer{Type: "fail", Error: "not-leader"}
	}
	value, err := io.ReadAll(reply.Body)
	if err != nil {
		return answer{Type: "info", Error: "unclear: " + err.Error()}
	}
	if reply.StatusCode == http.StatusNotFound && op.F == "read" {
		value = []byte("null") // a key that was never written reads as null
	} else if reply.StatusCode != http.StatusOK {
		return answer{Type: "info", Error: "http: " + reply.Status}
	}

	result := answer{Type: "ok", Value: value}
	revision, err := strconv.Atoi(reply.Header.Get("ETag"))
	if err == nil {
		// A version is [generation, log index]. These stores have no generations.
		result.Version = []int{0, revision}
	}
	return result
}

// main processes operations until stdin closes.
func main() {
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	var addresses map[string]string
	var ownNode string
	for {
		var op operation
		err := input.Decode(&op)
		if err == io.EOF {
			return
		}
		if err != nil {
			log.Fatal(err)
		}

		var result answer
		switch op.F {
		case "open":
			addresses = op.Addresses
			ownNode = op.Node
			result = answer{Type: "ok", Operations: []string{"read", "write"}}
		case "read", "write":
			node := ownNode
			if op.Node != "" { // some workloads choose the node
				node = op.Node
			}
			result = ask(op, addresses[node])
			result.Node = node
		default:
			result = answer{Type: "fail", Error: "unsupported"}
		}
		result.ID = op.ID
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}
