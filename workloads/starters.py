"""Writes a starter template for a client program: the loop, error handling, and one function for each operation.

    format_starter("queue", ".py")

The comment of each function comes from `Workload.examples`, so every workload has one.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from string import Template
from typing import Final

from splitbrain.base import registry
from splitbrain.base.errors import UsageError
from splitbrain.workloads.client_examples import Exchange
from splitbrain.workloads.protocol import Workload

INTRODUCTION: Final = """A client program for the workload $workload (docs/reference/client-protocol.md).

Write `connect` and the function of each operation. Errors are classified for you: one in `connect` is "fail", since
nothing was sent, and any later one is "info", since the operation may have happened. Return "fail" yourself only if
your system reports that it had no effect. Never retry. Before each run, splitbrain checks the responses shown below."""
WIDTH: Final = 116


@dataclass(frozen=True)
class Language:
    """The templates of one language.

    Attributes:
        program: Has `$introduction`, `$functions` and `$table`.
        function, entry: One operation's function, and its line in the table. They have `$f` and `$name`.
        comment: The comment prefix.
    """

    program: str
    function: str
    entry: str
    comment: str


PYTHON: Final = Language(
    comment="#",
    entry='    "$f": $name,',
    function="""def $name(connection, op):
    return {"type": "fail", "error": "unsupported: $name is not written yet"}

""",
    program='''$introduction

import json
import socket
import sys


def connect(host, port, timeout_s):
    """Return a connection of your driver, with this timeout and without retries."""
    return socket.create_connection((host, port), timeout=timeout_s)


$functions
OPERATIONS = {
$table
}


def perform(op, address):
    host, _, port = address.rpartition(":")
    try:
        connection = connect(host.strip("[]"), int(port), op["timeout_ms"] / 1000)
    except Exception as error:
        return {"type": "fail", "error": f"refused: {error!r}"}
    try:
        return OPERATIONS[op["f"]](connection, op)
    except Exception as error:
        return {"type": "info", "error": f"unclear: {error!r}"}
    finally:
        connection.close()


for line in sys.stdin:
    op = json.loads(line)
    if op["f"] == "open":
        session = op
        response = {"type": "ok", "operations": list(OPERATIONS)}
    elif op["f"] in OPERATIONS:
        node = op.get("node", session["node"])
        response = {"node": node, **perform(op, session["addresses"][node])}
    else:  # "setup" comes once, before all operations: create tables here
        response = {"type": "fail", "error": "unsupported"}
    print(json.dumps({"id": op["id"], **response}), flush=True)
''',
)
JAVASCRIPT: Final = Language(
    comment="//",
    entry="  '$f': $name,",
    function="""async function $name(connection, op) {
  return { type: 'fail', error: 'unsupported: $name is not written yet' }
}
""",
    program="""$introduction
import { once } from 'node:events'
import { createConnection } from 'node:net'
import { createInterface } from 'node:readline'

// Returns a connection of your driver, with this timeout and without retries.
async function connect(host, port, timeoutMs) {
  const socket = createConnection({ host, port, signal: AbortSignal.timeout(timeoutMs) })
  await once(socket, 'connect')
  return socket.on('error', () => {})
}

$functions
const OPERATIONS = {
$table
}

async function perform(op, address) {
  const [, host, port] = address.match(/^\\[?(.*?)\\]?:(\\d+)$$/)
  let connection
  try {
    connection = await connect(host, Number(port), op.timeout_ms)
  } catch (error) {
    return { type: 'fail', error: `refused: $${error}` }
  }
  try {
    return await OPERATIONS[op.f](connection, op)
  } catch (error) {
    return { type: 'info', error: `unclear: $${error}` }
  } finally {
    connection.destroy()
  }
}

let session
for await (const line of createInterface({ input: process.stdin })) {
  const op = JSON.parse(line)
  let response = { type: 'fail', error: 'unsupported' } // 'setup' comes once, before all operations: create tables then
  if (op.f === 'open') {
    session = op
    response = { type: 'ok', operations: Object.keys(OPERATIONS) }
  } else if (op.f in OPERATIONS) {
    const node = op.node ?? session.node
    response = { node, ...(await perform(op, session.addresses[node])) }
  }
  console.log(JSON.stringify({ id: op.id, ...response }))
}
""",
)
GO: Final = Language(
    comment="//",
    entry='\t"$f": $name,',
    function="""func $name(connection net.Conn, op Op) (Response, error) {
\treturn Response{"type": "fail", "error": "unsupported: $name is not written yet"}, nil
}
""",
    program="""$introduction
package main

import (
\t"encoding/json"
\t"net"
\t"os"
\t"time"
)

type Op struct {
\tID        int
\tF         string
\tKey       string
\tValue     json.RawMessage
\tNode      string
\tAddresses map[string]string
\tTimeoutMs int `json:"timeout_ms"`
}

type Response map[string]any

// connect returns a connection of your driver, with this timeout and without retries.
func connect(address string, timeout time.Duration) (net.Conn, error) {
\tconnection, err := net.DialTimeout("tcp", address, timeout)
\tif err != nil {
\t\treturn nil, err
\t}
\treturn connection, connection.SetDeadline(time.Now().Add(timeout))
}

$functions
var operations = map[string]func(net.Conn, Op) (Response, error){
$table
}

func perform(op Op, address string) Response {
\tconnection, err := connect(address, time.Duration(op.TimeoutMs)*time.Millisecond)
\tif err != nil {
\t\treturn Response{"type": "fail", "error": "refused: " + err.Error()}
\t}
\tdefer connection.Close()
\tanswer, err := operations[op.F](connection, op)
\tif err != nil {
\t\treturn Response{"type": "info", "error": "unclear: " + err.Error()}
\t}
\treturn response
}

func main() {
\trequests, responses := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
\tvar session Op
\tfor {
\t\top := Op{Node: session.Node}
\t\tif requests.Decode(&op) != nil {
\t\t\treturn
\t\t}
\t\t// "setup" comes once, before all operations: create tables then.
\t\tanswer := Response{"type": "fail", "error": "unsupported"}
\t\tif op.F == "open" {
\t\t\tsession = op
\t\t\tnames := []string{}
\t\t\tfor name := range operations {
\t\t\t\tnames = append(names, name)
\t\t\t}
\t\t\tanswer = Response{"type": "ok", "operations": names}
\t\t} else if operations[op.F] != nil {
\t\t\tanswer = perform(op, session.Addresses[op.Node])
\t\t\tanswer["node"] = op.Node
\t\t}
\t\tanswer["id"] = op.ID
\t\tanswers.Encode(response)
\t}
}
""",
)
LANGUAGES: Final = {".py": PYTHON, ".mjs": JAVASCRIPT, ".go": GO}
"""By the suffix of the file."""


def format_starter(workload_name: str, suffix: str = ".py") -> str:
    """Return the text of a client program for a workload, in the language of this file suffix.

    Raises:
        UsageError: There is no such workload or language.
    """
    if suffix not in LANGUAGES:
        raise UsageError(f"There is no starter for {suffix} files, only for {', '.join(LANGUAGES)}.")
    language = LANGUAGES[suffix]
    workload: Workload = registry.load("workloads", workload_name)
    shown = [exchange.f for example in workload.examples for exchange in example.exchanges]
    operations = [f for f in dict.fromkeys([*shown, *sorted(workload.operations)]) if f in workload.operations]

    functions = []
    entries = []
    for f in operations:
        names = {"f": f, "name": "do" + ("_" + f.replace("-", "_") if language is PYTHON else _capitalize(f))}
        comment = _format_comment(language, list(_describe_operation(workload, f)))
        functions.append(f"{comment}\n{Template(language.function).substitute(names)}")
        entries.append(Template(language.entry).substitute(names))
    introduction = Template(INTRODUCTION).substitute(workload=workload_name)
    return Template(language.program).substitute(
        introduction=_format_comment(language, introduction.splitlines()),
        functions="\n".join(functions),
        table="\n".join(entries),
    )


def _describe_operation(workload: Workload, f: str) -> Iterator[str]:
    """Yield the lines of a function's comment: the examples that are about the operation, or else one exchange."""
    examples = [example for example in workload.examples if example.operations <= workload.operations]
    lines = []
    known: set[str] = set()
    for example in examples:
        # An example is about the last operation that it introduces, or else about its last one.
        in_order = [exchange.f for exchange in example.exchanges]
        subject = ([each for each in in_order if each not in known] or in_order)[-1]
        known.update(in_order)
        if subject == f:
            lines += textwrap.wrap(example.rule, WIDTH)
            lines += map(_format_exchange, example.exchanges)
    own = [_format_exchange(exchange) for example in examples for exchange in example.exchanges if exchange.f == f]
    yield from lines or own[:1] or [f"The operation {f} of the workload {workload.name}."]
    if f in workload.optional_operations:
        yield "If your system does not support this operation, remove it from the table below."


def _format_exchange(exchange: Exchange) -> str:
    return f"{exchange.format_request()} -> {exchange.format_response()}"


def _format_comment(language: Language, lines: list[str]) -> str:
    return "\n".join(f"{language.comment} {line}".rstrip() for line in lines)


def _capitalize(f: str) -> str:
    return f.title().replace("-", "")
