// Checks a history of one cas-register with Porcupine, and prints "valid" or "invalid".
//
// The history is in JSON lines, with a header. The register begins at 0. The model has a hash of its state, which is
// Porcupine's best option for it, and nothing is kept for a visualization.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"

	"github.com/anishathalye/porcupine"
)

type event struct {
	Process int
	Type    string
	F       string
	Value   json.RawMessage
}

// call is a read of `value`, a write of `value`, or a compare-and-set from `old` to `value`.
type call struct {
	f             string
	old           int
	value         int
	indeterminate bool
}

var register = porcupine.Model{
	Init: func() interface{} { return 0 },
	Hash: func(state interface{}) uint64 { return uint64(state.(int)) },
	Step: func(state, input, _ interface{}) (bool, interface{}) {
		c := input.(*call)
		switch {
		case c.f == "read":
			return state.(int) == c.value, state
		case c.f == "write" || state.(int) == c.old:
			return true, c.value
		default:
			// An indeterminate compare-and-set may have found another value.
			return c.indeterminate, state
		}
	},
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func callOf(completion event) *call {
	c := &call{f: completion.F, indeterminate: completion.Type == "info"}
	if c.f == "cas" {
		var pair [2]int
		must(json.Unmarshal(completion.Value, &pair))
		c.old = pair[0]
		c.value = pair[1]
	} else {
		must(json.Unmarshal(completion.Value, &c.value))
	}
	return c
}

// readOperations leaves out failed operations and reads without a response, which constrain nothing.
func readOperations(path string) []porcupine.Operation {
	file, err := os.Open(path)
	must(err)
	defer file.Close()
	lines := bufio.NewScanner(file)
	lines.Scan() // the header
	invoked := map[int]int64{}
	var operations []porcupine.Operation
	for index := int64(0); lines.Scan(); index++ {
		var e event
		must(json.Unmarshal(lines.Bytes(), &e))
		switch {
		case e.Type == "invoke":
			invoked[e.Process] = index
		case e.Type == "ok":
			operations = append(operations, porcupine.Operation{Input: callOf(e), Call: invoked[e.Process], Return: index})
		case e.Type == "info" && e.F != "read":
			operations = append(operations, porcupine.Operation{Input: callOf(e), Call: invoked[e.Process], Return: math.MaxInt64})
		}
	}
	must(lines.Err())
	return operations
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: porcupine HISTORY.jsonl")
	}
	if porcupine.CheckOperations(register, readOperations(os.Args[1])) {
		fmt.Println("valid")
	} else {
		fmt.Println("invalid")
	}
}
