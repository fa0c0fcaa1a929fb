"""`splitbrain runs serve`: the pages of a store on this machine, with comparisons, and marks that are written."""

from __future__ import annotations

import secrets
import sys
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final
from urllib.parse import parse_qs, unquote, urlsplit

import msgspec

from splitbrain.harness.archive.marks import KNOWN
from splitbrain.harness.archive.store import Run, default_store, open_run
from splitbrain.harness.base.errors import InfrastructureError, SplitbrainError, UsageError
from splitbrain.harness.interfaces.arguments import Parser
from splitbrain.harness.runs import overview

HOST: Final = "127.0.0.1"
BODY_MAX: Final = 10_000
TYPES: Final = {".html": "text/html", ".json": "application/json", ".xml": "application/xml"}


class _Mark(msgspec.Struct):
    """What the page sends to mark a finding."""

    id: str
    reason: str
    link: str = ""


def build_parser() -> Parser:
    """The parser of `splitbrain runs serve`."""
    parser = Parser(
        prog="splitbrain runs serve",
        description="Show all runs in the browser, compare two, and mark findings. Only this machine can see it.",
    )
    parser.add_argument("--port", type=int, default=8000, help="(default: 8000; 0 for any that is free)")
    parser.add_argument("--store", type=Path, help="where runs are kept (default: $SPLITBRAIN_STORE, else ./store)")
    parser.add_argument("--known", type=Path, default=Path(KNOWN), metavar="FILE", help="(default: known.toml)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Serve until Ctrl-C; returns 0."""
    given = build_parser().parse_args(argv)
    with make_server(given.store or default_store(), given.known, given.port) as server:
        sys.stdout.write(f"http://{HOST}:{server.server_port}/  (Ctrl-C ends it)\n")
        sys.stdout.flush()
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            return 0
    return 0


def make_server(store: Path, known: Path, port: int) -> ThreadingHTTPServer:
    """A server on loopback that shows a store.

    Args:
        store: The folder of run directories.
        known: The file that marks are written to.
        port: 0 for any that is free.

    Raises:
        InfrastructureError: The port is taken.
    """
    own = {"store": store, "known": known, "token": secrets.token_urlsafe(16)}
    try:
        return ThreadingHTTPServer((HOST, port), type("Handler", (_Handler,), own))
    except (OSError, OverflowError) as error:
        raise InfrastructureError(f"Cannot listen on port {port}: {error}. Choose another with --port.") from error


class _Handler(BaseHTTPRequestHandler):
    """Answers requests for pages.

    Another site may make the reader's browser send requests here. So the Host header must be ours, which stops names
    that were pointed at this machine, and a mark needs the token that only our own page has.
    """

    store: Path
    known: Path
    token: str

    def do_GET(self) -> None:
        """A page or a file."""
        self._answer(self._get)

    def do_POST(self) -> None:
        """A mark."""
        self._answer(self._post)

    def log_message(self, format: str, *args: object) -> None:
        """Requests are not logged."""

    def _answer(self, respond: Callable[[], None]) -> None:
        host = self.headers.get("Host", "").rpartition(":")[0]
        try:
            if host not in (HOST, "localhost"):
                self._send(403, b"This server answers on its own address only.", "text/plain")
            else:
                respond()
        except ConnectionError:
            return  # the reader left the page
        except (SplitbrainError, OSError) as error:
            self._send(400, str(error).encode(), "text/plain")

    def _get(self) -> None:
        address = urlsplit(self.path)
        if address.path in ("/", "/index.html"):
            from splitbrain.reports.html.index_page import render_index

            triaged = overview.triage_store(self.store, self.known)
            self._send(
                200,
                render_index(
                    triaged, store=str(self.store), summary=overview.find_summary(self.store), token=self.token
                ),
                "text/html",
            )
        elif address.path == "/compare":
            self._compare(parse_qs(address.query))
        else:
            file = Run(self.store).file(self._inside(address.path))
            if file.is_file():
                # A run may come from someone else: its page must not read the token from ours.
                self._send(200, file.read_bytes(), TYPES.get(file.suffix, "text/plain"), sandbox=True)
            else:
                self._send(404, b"There is no such page.", "text/plain")

    def _compare(self, query: dict[str, list[str]]) -> None:
        from splitbrain.harness.cli.runs.compare import read_side
        from splitbrain.reports.comparison import compare
        from splitbrain.reports.html.compare_page import render_comparison

        runs = [self.store / self._inside(query.get(name, [""])[0]) for name in ("a", "b")]
        a, b = (read_side(open_run(run).path, self.store.resolve()) for run in runs)
        self._send(200, render_comparison(compare(a, b)), "text/html")

    def _post(self) -> None:
        if not secrets.compare_digest(self.headers.get("X-Token", "").encode(), self.token.encode()):
            self._send(403, b"Load the page again: it was made by another server.", "text/plain")
            return
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > BODY_MAX:
            raise UsageError(f"A mark must state its length, which is at most {BODY_MAX:,} bytes.")
        try:
            mark = msgspec.json.decode(self.rfile.read(int(length)), type=_Mark)
        except msgspec.MsgspecError as error:
            raise UsageError(f"This is not a mark: {error}.") from error
        overview.mark_known(self.store, self.known, mark.id, mark.reason, mark.link)
        self._send(204, b"", "text/plain")

    @staticmethod
    def _inside(path: str) -> str:
        """A path relative to the store.

        Raises:
            UsageError: It leads out of it.
        """
        parts = [part for part in unquote(path).split("/") if part]
        if ".." in parts or "\0" in unquote(path):
            raise UsageError("This path leads out of the store.")
        return "/".join(parts)

    def _send(self, status: int, content: bytes, kind: str, *, sandbox: bool = False) -> None:
        self.send_response(status)
        self.send_header("Content-Type", f"{kind}; charset=utf-8")
        self.send_header("Content-Length", str(len(content)))
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "no-store")
        if sandbox:
            self.send_header("Content-Security-Policy", "sandbox allow-scripts allow-popups allow-downloads")
        self.end_headers()
        self.wfile.write(content)
