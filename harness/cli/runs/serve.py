"""`splitbrain runs serve`: serve a store's pages on loopback, where the user can compare runs and mark findings."""

from __future__ import annotations

import hmac
import secrets
import sys
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final
from urllib.parse import parse_qs, quote, unquote, urlsplit

import msgspec

from splitbrain.harness.archive.marks import KNOWN
from splitbrain.harness.archive.store import Run, default_store, open_run
from splitbrain.harness.base.errors import InfrastructureError, SplitbrainError, UsageError
from splitbrain.harness.interfaces.arguments import Parser, add_known, add_store
from splitbrain.harness.publishing import overview

HOST: Final = "127.0.0.1"
BODY_MAX: Final = 10_000
IDLE_S: Final = 10.0
"""A silent connection is closed after this time, so that idle ones cannot use up all file descriptors."""
NO_FRAMES: Final = "frame-ancestors 'none'"
SANDBOX: Final = f"{NO_FRAMES}; sandbox allow-scripts allow-popups allow-downloads"
"""In a sandbox, a page cannot read ours."""
TYPES: Final = {".html": "text/html", ".json": "application/json", ".xml": "application/xml"}


class _Mark(msgspec.Struct):
    """What the page sends to mark a finding."""

    id: str
    reason: str
    link: str = ""


def build_parser() -> Parser:
    parser = Parser(
        prog="splitbrain runs serve",
        description="Show all runs in the browser, compare two, and mark findings. It prints a private address.",
    )
    parser.add_argument("--port", type=int, default=8000, help="(default: 8000; 0 for any that is free)")
    add_store(parser)
    add_known(parser, default=Path(KNOWN))
    return parser


def main(argv: Sequence[str]) -> int:
    """Serve until Ctrl-C; returns 0."""
    args = build_parser().parse_args(argv)
    with make_server(args.store or default_store(), args.known, args.port) as server:
        sys.stdout.write(f"http://{HOST}:{server.server_port}/{server.token}/  (keep it private; Ctrl-C ends it)\n")
        sys.stdout.flush()
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            return 0
    return 0


class StoreServer(ThreadingHTTPServer):
    """Serves a store to whoever knows its token.

    Attributes:
        token: The first part of every address. It is no cookie, since a browser sends those to every port of a host.
    """

    def __init__(self, store: Path, known: Path, port: int) -> None:
        super().__init__((HOST, port), _Handler)
        self.store = store
        self.known = known
        self.token = secrets.token_urlsafe(16)

    def derive_token(self, purpose: str) -> str:
        """A token for one purpose, from which the server's own cannot be found."""
        return hmac.new(self.token.encode(), purpose.encode(), "sha256").hexdigest()[:32]


def make_server(store: Path, known: Path, port: int) -> StoreServer:
    """A server on loopback that shows a store.

    Args:
        known: The file that marks are written to.
        port: 0 for any that is free.

    Raises:
        InfrastructureError: The port is taken.
    """
    try:
        return StoreServer(store, known, port)
    except (OSError, OverflowError) as error:
        raise InfrastructureError(f"Cannot listen on port {port}: {error}. Choose another with --port.") from error


class _Handler(BaseHTTPRequestHandler):
    """Answers requests for pages.

    Other users of this machine can connect, and another site may make the reader's browser send requests here. So every
    address begins with a token, the Host header must be ours, and a mark needs a token that only our own page has.

    A run may come from someone else, and its page can read its own address. So the files of a run are served under a
    token that opens only that run, and so is any other file. Only the pages of nights, which link to all runs, have the
    main token; no script but ours runs in them.
    """

    server: StoreServer
    timeout = IDLE_S

    def do_GET(self) -> None:
        """Send a page or a file."""
        self._answer(self._get)

    def do_POST(self) -> None:
        """Mark a finding as known."""
        self._answer(self._post)

    def log_message(self, format: str, *args: object) -> None:
        """Requests are not logged."""

    def _answer(self, respond: Callable[[str], None]) -> None:
        host = self.headers.get("Host", "").rpartition(":")[0]
        token, _, path = self.path.partition("?")[0].removeprefix("/").partition("/")
        try:
            if host not in (HOST, "localhost"):
                self._send(403, b"This server answers on its own address only.", "text/plain")
            elif _is_equal(token, self.server.token):
                respond(self._parse_store_path(path))
            elif self.command == "GET" and _is_equal(token, self._find_run_token(unquote(path))):
                self._send_file(self._parse_store_path(path))
            else:
                self._send(403, b"Open the address that `splitbrain runs serve` printed.", "text/plain")
        except ConnectionError:
            return  # the reader left the page
        except (SplitbrainError, OSError) as error:
            self._send(400, str(error).encode(), "text/plain")

    def _find_run_token(self, path: str) -> str:
        """The token of the run directory, `<family>/<run>`, in which a path lies."""
        return self.server.derive_token("run " + "/".join(path.split("/")[:2]))

    def _get(self, path: str) -> None:
        store = self.server.store
        if not self.path.startswith(f"/{self.server.token}/"):  # relative links need the slash
            self._send(303, b"", "text/plain", location=f"/{self.server.token}/")
        elif path in ("", "index.html"):
            from splitbrain.reports.html.index_page import render_index

            triaged = overview.triage_store(store, self.server.known)
            token = self.server.derive_token("mark")
            page = render_index(triaged, store=str(store), summary=overview.find_summary(store), token=token)
            self._send(200, page, "text/html")
        elif path == "compare":
            self._compare(parse_qs(urlsplit(self.path).query))
        elif path.rpartition("/")[0] == overview.NIGHTS:
            from splitbrain.reports.html.shell import bundle_scripts, hash_source

            self._send_file(path, policy=f"{SANDBOX}; script-src {hash_source(bundle_scripts('shell'))}")
        else:
            self._send(303, b"", "text/plain", location=f"/{self._find_run_token(path)}/{quote(path)}")

    def _send_file(self, path: str, policy: str = SANDBOX) -> None:
        file = Run(self.server.store).file(path)
        if file.is_file():
            self._send(200, file.read_bytes(), TYPES.get(file.suffix, "text/plain"), policy=policy)
        else:
            self._send(404, b"There is no such page.", "text/plain")

    def _compare(self, query: dict[str, list[str]]) -> None:
        from splitbrain.harness.cli.runs.compare import read_side
        from splitbrain.reports.comparison import compare
        from splitbrain.reports.html.compare_page import render_comparison

        store = Run(self.server.store)
        folders = []
        for parameter in ("a", "b"):
            path = query.get(parameter, [""])[0]
            folders.append(store.file(self._parse_store_path(path)))
        sides = [read_side(open_run(folder).path, store.path.resolve()) for folder in folders]
        self._send(200, render_comparison(compare(*sides)), "text/html")

    def _post(self, _path: str) -> None:
        if not _is_equal(self.headers.get("X-Token", ""), self.server.derive_token("mark")):
            self._send(403, b"Load the page again: it was made by another server.", "text/plain")
            return
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > BODY_MAX:
            raise UsageError(f"A mark must state its length, which is at most {BODY_MAX:,} bytes.")
        try:
            mark = msgspec.json.decode(self.rfile.read(int(length)), type=_Mark)
        except msgspec.MsgspecError as error:
            raise UsageError(f"This is not a mark: {error}.") from error
        overview.mark_known(self.server.store, self.server.known, mark.id, mark.reason, mark.link)
        self._send(204, b"", "text/plain")

    @staticmethod
    def _parse_store_path(path: str) -> str:
        """Decode the path of a URL into a path relative to the store.

        Raises:
            UsageError: It leads out of the store.
        """
        parts = [part for part in unquote(path).split("/") if part]
        if ".." in parts or "\0" in unquote(path):
            raise UsageError("This path leads out of the store.")
        return "/".join(parts)

    def _send(self, status: int, content: bytes, kind: str, *, policy: str = NO_FRAMES, location: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Type", f"{kind}; charset=utf-8")
        self.send_header("Content-Length", str(len(content)))
        self.send_header("X-Content-Type-Options", "nosniff")
        self.send_header("Cache-Control", "no-store")
        self.send_header("Referrer-Policy", "no-referrer")  # the address holds the token
        self.send_header("X-Frame-Options", "DENY")
        self.send_header("Content-Security-Policy", policy)
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(content)


def _is_equal(received: str, token: str) -> bool:
    """Compare in constant time, so that the time of an answer reveals nothing about the token."""
    return secrets.compare_digest(received.encode(), token.encode())
