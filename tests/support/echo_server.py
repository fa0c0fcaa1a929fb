"""An HTTP register that reveals all it can see: `echo_server.py HOST PORT COPY [ANYTHING...]`.

It logs its arguments, its CANARY variables and every request, in several encodings, and appends the same to the file
COPY. Every third request of a run fails, with a part of that text as its response. It also logs a panic.
"""

import base64
import html
import itertools
import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote_plus, unquote

host, port, copy, *arguments = sys.argv[1:]
data = {}
requests = itertools.count()


def reveal(texts):
    lines = [encode(text) for text in texts for encode in (str, unquote, quote_plus, json.dumps, html.escape)]
    sys.stdout.write("".join(f"echo {line}\n" for line in lines))
    sys.stdout.flush()
    with Path(copy).open("a", encoding="utf-8") as file:
        file.write("\n".join(lines))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        texts = [self.path, body, *self.headers.values()]
        texts += [base64.b64decode(text[6:]).decode() for text in texts if text.startswith("Basic ")]
        reveal(texts)
        key = self.path.partition("?")[0]
        status, response = (200, data.get(key, "null"))
        if "trial-" not in key and (number := next(requests)) % 3 == 0:
            status, response = (500, f"echo {texts[number // 3 % len(texts)]}")
        elif body:
            data[key] = str(json.loads(body)["value"])
        self.send_response(status)
        self.send_header("Content-Length", str(len(response.encode())))
        self.end_headers()
        self.wfile.write(response.encode())

    def do_PUT(self):
        self.do_GET()


known = [*arguments, *(value for name, value in os.environ.items() if name.startswith("CANARY"))]
reveal(known)
sys.stdout.write(f"panic: runtime error: echo {known}\n")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
