"""Provides what all pages share: templates, assets and the content security policy."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

import jinja2

from splitbrain.base.words import format_count, format_number
from splitbrain.reports.text import format_json

HERE: Final = Path(__file__).parent


def render_page(template: str, scripts: Sequence[str] = (), **values: Any) -> bytes:
    """Render a template that extends `shell.html`.

    Args:
        template: A file in this directory.
        scripts: Names in `assets/` besides `shell`, in the order in which they are joined.
        values: The template's variables. Everything is escaped.
    """
    style = read_assets("page.css", "runs.css")
    script = bundle_scripts("shell", *scripts)
    policy = content_policy(style, script)
    page = load_template(template).render(style=style, script=script, policy=policy, **values)
    return page.encode(errors="backslashreplace")  # a path may hold any bytes


@cache
def read_assets(*names: str) -> str:
    """Concatenate files of `assets/`."""
    return "\n".join((HERE / "assets" / name).read_text(encoding="utf-8") for name in names)


def bundle_scripts(*names: str) -> str:
    """Join scripts of `assets/`, named without ".js", in one strict-mode function scope.

    Every page carries the result, so it leaves out indentation and the lines that are only comments. That is safe
    because no string in the scripts spans lines.
    """
    source = read_assets(*(f"{name}.js" for name in names))
    lines = [line.strip() for line in source.splitlines()]
    code = [line for line in lines if line and not line.startswith(("//", "/**", "* ", "*/")) and line != "*"]
    return "\n".join(['"use strict";', "(() => {", *code, "})();", ""])


def embed_json(data: Any) -> str:
    """Encode data as JSON that can stand in a script element: no text in it can close the element."""
    return format_json(data).replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def content_policy(style: str, script: str) -> str:
    """Return a content security policy that allows only this style and this script, and no network access."""
    return (
        f"default-src 'none'; style-src {hash_source(style)}; script-src {hash_source(script)};"
        " img-src data: blob:; base-uri 'none'; form-action 'none'"
    )


def hash_source(text: str) -> str:
    """Return the expression with which a content security policy allows this inline text."""
    digest = hashlib.sha256(text.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"


@cache
def load_template(name: str) -> jinja2.Template:
    """Load a template of this directory. It escapes all values, and fails on undefined ones."""
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(HERE),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["count"] = format_number
    environment.filters["counted"] = format_count
    return environment.get_template(name)
