"""A command for operators: show a node's status, transfer leadership, add and remove nodes.

    python3 -m splitbrain.system_under_test.leader_follower.admin 127.0.0.1:7000 status
    python3 -m splitbrain.system_under_test.leader_follower.admin 127.0.0.1:7000 transfer n2
    python3 -m splitbrain.system_under_test.leader_follower.admin 127.0.0.1:7000 add-node n4
    python3 -m splitbrain.system_under_test.leader_follower.admin 127.0.0.1:7000 remove-node n3

Only the leader accepts the last three; any other node returns a leader hint. The exit status is 0 on success, 1 on
rejection, and 2 if the outcome is unknown.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from typing import Any

from .connection import request_once

TIMEOUT_S = 5.0
EXIT_OK = 0
EXIT_REJECTED = 1
EXIT_UNKNOWN = 2
COMMANDS = ("status", "transfer", "add-node", "remove-node")
HEADER = ("follower", "match", "lag", "lag ms", "heard ms ago", "member")


def format_status(status: dict[str, Any]) -> str:
    """Format a node's status as text."""
    lag = "unknown" if status["lag_ms"] is None else f"{status['lag_ms']} ms"
    leader = status["leader"] or "unknown"
    disk = "full" if status["disk_full"] else "takes data"
    lines = [
        f"{status['role']} in generation {status['generation']}, leader {leader}",
        f"members {', '.join(status['members'])}",
        f"log to {status['last_index']}, durable to {status['durable_index']}, committed to {status['commit_index']}",
        f"lag {lag}, lease for {status['lease_ms']} ms, disk {disk}",
    ]
    if status["transferring_to"]:
        lines.append(f"handing over to {status['transferring_to']}")
    if status["joining"]:
        lines.append(f"bringing {status['joining']} up to date")
    if status["followers"]:
        lines += _format_followers(status["followers"])
    return "\n".join(lines)


def _format_followers(followers: dict[str, dict[str, Any]]) -> list[str]:
    """Format a table with aligned columns, one line per follower."""
    rows = [list(HEADER)]
    for name, follower in sorted(followers.items()):
        numbers = [str(follower[field]) for field in ("match_index", "lag", "lag_ms", "heard_ms")]
        rows.append([name, *numbers, str(follower["member"]).lower()])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        cells = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        lines.append("  ".join(cells).rstrip())
    return lines


def interpret_response(command: str, response: dict[str, Any] | None) -> tuple[str, int]:
    """Return the text to print and the exit status."""
    if response is None:
        return "no response", EXIT_UNKNOWN
    if response["status"] == "ok":
        text = format_status(response["value"]) if command == "status" else "done"
        return text, EXIT_OK
    text = f"{response['status']}: {response['error']}"
    if response.get("leader"):
        text += f"; the leader is {response['leader']}"
    if response["status"] == "indeterminate":
        return text, EXIT_UNKNOWN
    return text, EXIT_REJECTED


def main() -> int:
    """Send one command to one node."""
    parser = argparse.ArgumentParser(
        prog="python3 -m splitbrain.system_under_test.leader_follower.admin", description=__doc__
    )
    parser.add_argument("address", help="HOST:PORT of a node")
    parser.add_argument("command", choices=COMMANDS)
    parser.add_argument("node", nargs="?", help="the node to transfer to, add or remove")
    arguments = parser.parse_args()
    host, _, port = arguments.address.rpartition(":")
    if not host or not port.isdigit():
        parser.error(f"{arguments.address!r} is not an address; expected HOST:PORT")
    if arguments.command == "status" and arguments.node is not None:
        parser.error("status takes no node")
    if arguments.command != "status" and arguments.node is None:
        parser.error(f"{arguments.command} requires a node")

    request = {"f": arguments.command, "key": arguments.node}
    response = asyncio.run(request_once((host, int(port)), request, TIMEOUT_S))
    text, exit_status = interpret_response(arguments.command, response)
    print(text)  # noqa: T201 - the command's output
    return exit_status


if __name__ == "__main__":
    sys.exit(main())
