"""Derives the command, the variables, the port and the stop signal of a custom system from its image."""

from __future__ import annotations

import os
import re
import shlex
import signal
from collections.abc import Sequence

from splitbrain.base.errors import PlanError, SetupError
from splitbrain.interfaces.product_protocol import Image


def split_words(flag: str, text: str) -> list[str]:
    """Split a value as a shell does. `${NAME}`, as a word or after its `=`, is read from our environment.

    Raises:
        PlanError: A quote is not closed, or a variable is not set.
    """
    try:
        return [
            re.sub(r"(?:^|(?<==))\$\{?([A-Za-z_]\w*)\}?$", lambda match: os.environ[match[1]], word)
            for word in shlex.split(text)
        ]
    except ValueError as error:
        raise PlanError(f"{flag}: {str(error).lower()}.") from error
    except KeyError as error:
        raise PlanError(f"{flag}: the environment variable {error.args[0]} is not set.") from error


def parse_variables(text: str) -> dict[str, str]:
    """Parse the value of `--server-env`. Raises PlanError unless every word is NAME=VALUE."""
    words = split_words("--server-env", text)
    if not all(re.match(r"[^=]+=", word) for word in words):
        raise PlanError("--server-env takes NAME=VALUE, separated by spaces. Quote a value that contains spaces.")
    return dict(word.split("=", 1) for word in words)


def build_command(image: Image, arguments: Sequence[str]) -> list[str]:
    """Return the image's command line. Arguments extend its CMD if they begin with a flag, and otherwise replace it.

    Raises:
        SetupError: There is no program to run.
    """
    if arguments and not arguments[0].startswith("-"):
        command = list(image.entrypoint)
    elif not (command := [*image.entrypoint, *image.command]):
        raise SetupError(f"The image {image.name} has no ENTRYPOINT or CMD: specify --server CMD.")
    if arguments:
        # The shell form, as in `CMD serve --fast`, would ignore the arguments.
        for start in (0, len(image.entrypoint)):
            match command[start:]:
                case [shell, "-c", script, *_] if shell.endswith("sh") and not re.search(r"\$\{?[@*\d]", script):
                    return [*command[:start], shell, "-c", f'{script.rstrip()} "$@"', shell, *arguments]
    return [*command, *arguments]


def choose_port(image: Image, protocol_port: int, *, is_passed: bool) -> int:
    """Return the port at which the image's server listens for clients; 0 if nothing suggests one.

    Args:
        protocol_port: The usual port of the client's URL; 0 if there is none.
        is_passed: Whether the server gets `{port}`.

    Raises:
        SetupError: It could be any of several ports.
    """
    if protocol_port in image.ports:
        return protocol_port
    if len(image.ports) == 1:
        return image.ports[0]
    if is_passed:
        return 0
    if image.ports:
        ports = ", ".join(map(str, image.ports))
        raise SetupError(f"The image {image.name} exposes the ports {ports}: choose one with --server-port.")
    return protocol_port


def find_stop_signal(image: Image) -> str:
    """Return the name of the image's STOPSIGNAL, which may be written as "SIGINT", "INT" or "2"; else "SIGTERM"."""
    written = image.stop_signal.upper().removeprefix("SIG")
    return next((each.name for each in signal.Signals if written in (each.name[3:], str(each.value))), "SIGTERM")
