package main

import (
	"encoding/json"
	"io"
	"net"
	"os"
	"strings"
	"time"
)

// A request is one operation. Each has its own connection.
type request struct {
	F     string          `json:"f"`
	Key   json.RawMessage `json:"key,omitempty"`
	Value json.RawMessage `json:"value,omitempty"`
	// Token is the highest log index that the client has seen.
	Token     uint64 `json:"token,omitempty"`
	Forwarded bool   `json:"forwarded,omitempty"`
}

type reply struct {
	// Type is "ok" if the operation happened, "fail" if it certainly did not, and "info" if it may have.
	Type  string          `json:"type"`
	Value json.RawMessage `json:"value,omitempty"`
	Error string          `json:"error,omitempty"`
	Token uint64          `json:"token,omitempty"`
	// These answer "status".
	Leader   string `json:"leader,omitempty"`
	Address  string `json:"address,omitempty"`
	IsMember bool   `json:"is_member,omitempty"`
}

const unreachable = "unreachable"

// call sends a request once.
func call(address string, req request, deadline time.Time) reply {
	connection, err := net.DialTimeout("tcp", address, time.Until(deadline))
	if err != nil {
		return reply{Type: "fail", Error: unreachable}
	}
	defer connection.Close()
	connection.SetDeadline(deadline)
	var result reply
	err = json.NewEncoder(connection).Encode(req)
	if err == nil {
		err = json.NewDecoder(connection).Decode(&result)
	}
	if err != nil {
		return reply{Type: "info", Error: "no-answer: " + err.Error()}
	}
	return result
}

// An operation is one line from splitbrain: see docs/reference/client-protocol.md.
type operation struct {
	request
	ID        int               `json:"id"`
	Node      string            `json:"node"`
	Addresses map[string]string `json:"addresses"`
	TimeoutMs float64           `json:"timeout_ms"`
}

// An answer is one line to splitbrain.
type answer struct {
	ID         int             `json:"id"`
	Type       string          `json:"type"`
	Value      json.RawMessage `json:"value,omitempty"`
	Error      string          `json:"error,omitempty"`
	Node       string          `json:"node,omitempty"`
	Operations []string        `json:"operations,omitempty"`
}

type client struct {
	addresses map[string]string
	home      string
	token     uint64
}

// runClient executes splitbrain's operations until stdin closes.
func runClient() {
	input := json.NewDecoder(os.Stdin)
	output := json.NewEncoder(os.Stdout)
	var c client
	for {
		var op operation
		err := input.Decode(&op)
		if err == io.EOF {
			return
		}
		must(err)
		result := c.perform(op)
		result.ID = op.ID
		must(output.Encode(result))
	}
}

func (c *client) perform(op operation) answer {
	switch op.F {
	case "open":
		c.addresses = op.Addresses
		c.home = op.Node
		if *reads == "session" {
			return answer{Type: "ok", Operations: []string{"read", "write"}}
		}
		return answer{Type: "ok", Operations: strings.Split(*offered, ",")}
	case "read", "write", "cas", "delete", "txn":
		return c.ask(op)
	}
	return answer{Type: "fail", Error: "unsupported"}
}

func (c *client) ask(op operation) answer {
	node := c.home
	if op.Node != "" {
		node = op.Node
	}
	op.Token = c.token
	timeout := time.Duration(op.TimeoutMs) * time.Millisecond
	result := call(c.addresses[node], op.request, time.Now().Add(timeout))
	c.token = max(c.token, result.Token)
	if *mistake == tokenForgotten && result.Error == unreachable {
		markIf(c.token > 0)
		c.token = 0
	}
	if result.Type == "info" && op.F == "read" {
		result.Type = "fail"
	}
	return answer{Type: result.Type, Value: result.Value, Error: result.Error, Node: node}
}
